"""`zkv queues`: list the work queues, and show, requeue and discard dead letters."""

from collections.abc import Callable, Iterator
from typing import Annotated, Final

import typer

import zkv
from zkv.cli import options as o
from zkv.cli.cluster.status import table_named
from zkv.cli.render import note, show_rows
from zkv.client.queues import wall_ms
from zkv.client.runners import run
from zkv.core.shardmap.shard_map import ShardMap
from zkv.files.json_file import json_field
from zkv.monitoring.durations import human_duration
from zkv.monitoring.queues import QueueStatus, find_queues, read_status

app = typer.Typer(invoke_without_command=True)

_TABLE: Final = "queues"
_CELL_CHARACTERS: Final = 80
QueueArgument = Annotated[str, typer.Argument(metavar="QUEUE", help="Name of the queue.")]
IdsArgument = Annotated[list[str] | None, typer.Argument(metavar="[ID]...", help="IDs of dead letters.")]
AllOption = Annotated[bool, typer.Option("--all", help="All dead letters of the queue, in place of IDs.")]


@app.callback()
def queues(
    context: typer.Context,
    table: o.TableOption = _TABLE,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
    as_json: o.JsonOption = False,
) -> None:
    """List the work queues, or show, requeue and discard dead letters.

    `oldest` is how long the oldest ready job has waited. `~` marks an estimate, and `+` a count that stopped early.

    Example: zkv queues --json
    """
    if context.invoked_subcommand is not None:
        if any(getattr(context.get_parameter_source(name), "name", "") == "COMMANDLINE" for name in context.params):
            raise typer.BadParameter(f"put the options after `{context.invoked_subcommand}`")
        return
    with o.connected(address, timeout) as client:
        is_unused = table == _TABLE and table not in ShardMap(client.shard_map()).tables_by_name
        found = [] if is_unused else list(_statuses(client, table))
    show_rows([*map(_fields if as_json else _cells, found)], as_json=as_json)
    if not found and not as_json:
        note(f"no queue in table {table} has jobs")


@app.command()
def show(
    name: QueueArgument,
    limit: Annotated[int, typer.Option(metavar="N", min=1, help="Show at most this many.")] = 100,
    after: Annotated[str | None, typer.Option(metavar="ID", help="Begin after this dead letter.")] = None,
    table: o.TableOption = _TABLE,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
    as_json: o.JsonOption = False,
) -> None:
    """Show the dead letters of a queue. Only --json has long errors and values in full.

    Example: zkv queues show mail
    """
    with o.connected(address, timeout) as client:
        letters = _open(client, table, name).dead_letters(limit=limit + 1, after=after)
    show_rows([_letter(letter, as_json=as_json) for letter in letters[:limit]], as_json=as_json)
    if len(letters) > limit:
        note(f"there are more: continue with --after {letters[limit - 1].id}")
    elif not letters and not as_json:
        note("no dead letters")


@app.command()
def requeue(
    name: QueueArgument,
    ids: IdsArgument = None,
    every: AllOption = False,
    table: o.TableOption = _TABLE,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
) -> None:
    """Put dead letters at the end of their queue, with their attempts reset.

    Example: zkv queues requeue mail --all
    """
    _require_choice(ids, every=every)
    with o.connected(address, timeout) as client:
        queue = _open(client, table, name)
        _change(queue, ids, queue.requeue, "requeued")


@app.command()
def discard(
    name: QueueArgument,
    ids: IdsArgument = None,
    every: AllOption = False,
    yes: o.YesOption = False,
    table: o.TableOption = _TABLE,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
) -> None:
    """Delete dead letters. --all prompts for confirmation.

    Example: zkv queues discard mail 5f0c2a9e41d7b3861c0e9a47
    """
    _require_choice(ids, every=every)
    o.confirm(f"Delete all dead letters of queue {name}?", yes=yes or not every, effect="deletes them")
    with o.connected(address, timeout) as client:
        queue = _open(client, table, name)
        _change(queue, ids, queue.discard, "discarded")


def _statuses(client: zkv.Client, table: str) -> Iterator[QueueStatus]:
    cursor: str | None = None
    while True:
        names, cursor = run(client.ask, find_queues(table, cursor))
        yield from (run(client.ask, read_status(table, name, wall_ms())) for name in names)
        if cursor is None:
            return


def _fields(queue: QueueStatus) -> dict[str, object]:
    first = {"queue": queue.name, "length": queue.length, "length_estimated": queue.is_estimated}
    return {**first, **queue.counts._asdict(), "at_least": queue.at_least, "oldest_s": queue.oldest_s}


def _cells(queue: QueueStatus) -> dict[str, object]:
    counts = queue.counts._asdict()
    return {
        "queue": queue.name,
        "length": f"~{queue.length:,}" if queue.is_estimated else queue.length,
        **counts,
        **{state: f"{counts[state]:,}+" for state in queue.at_least},
        "oldest": human_duration(queue.oldest_s) if queue.oldest_s else None,
    }


def _letter(letter: zkv.DeadLetter[bytes], *, as_json: bool) -> dict[str, object]:
    first = {"id": letter.id, "attempts": letter.attempts}
    if as_json:
        return {**first, "error": letter.error, **json_field("value", letter.value)}
    return {**first, "error": _cell(letter.error), "value": _cell(letter.value.decode(errors="backslashreplace"))}


def _cell(text: str) -> str:
    return " ".join(text[:_CELL_CHARACTERS].split()) + ("..." if len(text) > _CELL_CHARACTERS else "")


def _open(client: zkv.Client, table: str, name: str) -> zkv.Queue[bytes]:
    table_named(ShardMap(client.shard_map()), table)  # the queue would create a mistyped table
    return client.queue(name, codec="bytes", table=table)


def _require_choice(ids: list[str] | None, *, every: bool) -> None:
    if bool(ids) == every:
        raise typer.BadParameter("give either IDs or --all")


def _change(queue: zkv.Queue[bytes], ids: list[str] | None, change: Callable[[str], bool], verb: str) -> None:
    """Change the given dead letters, or else all. Each is printed at once, so an error hides no earlier change."""
    missing = []
    for job_id in ids or _all_ids(queue):
        if change(job_id):
            print(verb, job_id)
        else:
            missing.append(job_id)
    if ids and missing:
        note(f"zkv: queue {queue.name} has no dead letter {', '.join(missing)}")
        raise typer.Exit(o.NO_SUCH_KEY)


def _all_ids(queue: zkv.Queue[bytes]) -> Iterator[str]:
    after: str | None = None
    while letters := queue.dead_letters(after=after):
        yield from (letter.id for letter in letters)
        after = letters[-1].id
