"""`zkv queues`: list the work queues, and show, requeue and discard dead letters."""

from collections.abc import Callable, Iterator
from itertools import islice
from typing import Annotated, Final

import typer

import zkv
from zkv.cli import options as o
from zkv.cli.cluster.status import table_named
from zkv.cli.render import note, print_json_array, show_rows
from zkv.client.queues import wall_ms
from zkv.client.runners import run
from zkv.core.client.app_start import require_app_name
from zkv.core.client.queues.rows import QueueRows, Record
from zkv.core.client.queues.task_rows import rows_of
from zkv.core.formats import apps
from zkv.core.formats.queues import DELIMITER
from zkv.core.shardmap.shard_map import ShardMap
from zkv.files.json_file import json_field
from zkv.monitoring.apps import find_app
from zkv.monitoring.durations import human_duration
from zkv.monitoring.queues import QueueStatus, dead_records, find_queues, read_status, read_value

app = typer.Typer(invoke_without_command=True)

_TABLE: Final = "queues"
_CELL_CHARACTERS: Final = 80
_CELL_BYTES: Final = 4 * (_CELL_CHARACTERS + 1)
AppOption = Annotated[str | None, typer.Option("--app", metavar="NAME", help="The app that has the queues.")]
QueueArgument = Annotated[str, typer.Argument(metavar="QUEUE", help="Name of the queue.")]
IdsArgument = Annotated[list[str] | None, typer.Argument(metavar="[ID]...", help="IDs of dead letters.")]
AllOption = Annotated[bool, typer.Option("--all", help="All dead letters of the queue, in place of IDs.")]


@app.callback()
def queues(
    context: typer.Context,
    table: o.TableOption = _TABLE,
    of_app: AppOption = None,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
    as_json: o.JsonOption = False,
) -> None:
    """List the work queues, or show, requeue and discard dead letters.

    `oldest` is how long the oldest ready job has waited. `~` marks an estimate, and `+` a count that stopped early.
    `--table documents` lists the queues of all apps.

    Example: zkv queues --json
    Example: zkv queues --app shop
    """
    if context.invoked_subcommand is not None:
        if any(getattr(context.get_parameter_source(name), "name", "") == "COMMANDLINE" for name in context.params):
            raise typer.BadParameter(f"put the options after `{context.invoked_subcommand}`")
        return
    table = _table_of(table, of_app)
    found: list[QueueStatus] = []
    with o.connected(address, timeout) as client:
        if table not in (_TABLE, apps.TABLE) or table in ShardMap(client.shard_map()).tables_by_name:
            for name in _apps(client) if table == apps.TABLE and not of_app else [of_app or ""]:
                found += _statuses(client, table, name)
    show_rows([*map(_fields if as_json else _cells, found)], as_json=as_json)
    if not found and not as_json:
        hint = "; the queues of an app need --app" if table == _TABLE else ""
        note(f"no queue of the app {of_app} has jobs" if of_app else f"no queue in table {table} has jobs{hint}")


@app.command()
def show(
    name: QueueArgument,
    limit: Annotated[int, typer.Option(metavar="N", min=1, help="Show at most this many.")] = 100,
    after: Annotated[str | None, typer.Option(metavar="ID", help="Begin after this dead letter.")] = None,
    table: o.TableOption = _TABLE,
    of_app: AppOption = None,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
    as_json: o.JsonOption = False,
) -> None:
    """Show the dead letters of a queue. Only --json has long errors and values in full.

    Example: zkv queues show mail
    """
    with o.connected(address, timeout) as client:
        rows = _open(client, table, of_app, name)
        letters = list(islice(_dead_records(client, rows, after), limit + 1))
        shown = _letters(client, rows, letters[:limit], as_json=as_json)
        if as_json:
            print_json_array(shown)
        else:
            show_rows(list(shown), as_json=False)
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
    of_app: AppOption = None,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
) -> None:
    """Put dead letters at the end of their queue, with their attempts reset.

    Example: zkv queues requeue mail --all
    """
    _require_choice(ids, every=every)
    with o.connected(address, timeout) as client:
        _change(client, _open(client, table, of_app, name), ids, zkv.Queue.requeue, "requeued")


@app.command()
def discard(
    name: QueueArgument,
    ids: IdsArgument = None,
    every: AllOption = False,
    yes: o.YesOption = False,
    table: o.TableOption = _TABLE,
    of_app: AppOption = None,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
) -> None:
    """Delete dead letters. --all prompts for confirmation.

    Example: zkv queues discard mail 5f0c2a9e41d7b3861c0e9a47
    """
    _require_choice(ids, every=every)
    o.confirm(f"Delete all dead letters of queue {name}?", yes=yes or not every, effect="deletes them")
    with o.connected(address, timeout) as client:
        _change(client, _open(client, table, of_app, name), ids, zkv.Queue.discard, "discarded")


def _table_of(table: str, of_app: str | None) -> str:
    if of_app is None:
        return table
    if table not in (_TABLE, apps.TABLE):
        raise typer.BadParameter("give either --app or --table")
    require_app_name(of_app)
    return apps.TABLE


def _apps(client: zkv.Client) -> list[str]:
    names: list[str] = []
    start: bytes | None = b""
    while start is not None:
        name, start = run(client.ask, find_app(start))
        names += [name] if name else []
    return sorted(names)


def _statuses(client: zkv.Client, table: str, of_app: str) -> Iterator[QueueStatus]:
    cursor: str | None = None
    while True:
        names, cursor = run(client.ask, find_queues(table, cursor, of_app))
        yield from (run(client.ask, read_status(table, name, wall_ms(), of_app)) for name in names)
        if cursor is None:
            return


def _names(queue: QueueStatus) -> dict[str, object]:
    return {"app": queue.app, "queue": queue.name} if queue.app else {"queue": queue.name}


def _fields(queue: QueueStatus) -> dict[str, object]:
    first = {**_names(queue), "length": queue.length, "length_estimated": queue.is_estimated}
    return {**first, **queue.counts._asdict(), "at_least": queue.at_least, "oldest_s": queue.oldest_s}


def _cells(queue: QueueStatus) -> dict[str, object]:
    counts = queue.counts._asdict()
    return {
        **_names(queue),
        "length": f"~{queue.length:,}" if queue.is_estimated else queue.length,
        **counts,
        **{state: f"{counts[state]:,}+" for state in queue.at_least},
        "oldest": human_duration(queue.oldest_s) if queue.oldest_s else None,
    }


def _letters(
    client: zkv.Client, rows: QueueRows, records: list[Record], *, as_json: bool
) -> Iterator[dict[str, object]]:
    """Yield what is shown of each dead letter. The values are read one at a time, and for a table only in part."""
    for record in records:
        value = run(client.ask, read_value(rows, record.id, None if as_json else _CELL_BYTES))
        first = {"id": record.id, "attempts": record.attempts}
        if value is None:
            continue
        if as_json:
            yield {**first, "error": record.note, **json_field("value", value)}
        else:
            yield {**first, "error": _cell(record.note), "value": _cell(value.decode(errors="backslashreplace"))}


def _cell(text: str) -> str:
    return " ".join(text[:_CELL_CHARACTERS].split()) + ("..." if len(text) > _CELL_CHARACTERS else "")


def _open(client: zkv.Client, table: str, of_app: str | None, name: str) -> QueueRows:
    table = _table_of(table, of_app)
    if table_named(ShardMap(client.shard_map()), table).delimiter != DELIMITER:
        raise zkv.InvalidRequest(f'a queue needs a range table with the delimiter "/", and table {table} is none')
    return rows_of(table, name, app=of_app or "")


def _require_choice(ids: list[str] | None, *, every: bool) -> None:
    if bool(ids) == every:
        raise typer.BadParameter("give either IDs or --all")


def _change(
    client: zkv.Client,
    rows: QueueRows,
    ids: list[str] | None,
    change: Callable[[zkv.Queue[object], str], bool],
    verb: str,
) -> None:
    """Change the given dead letters, or else all. Each is printed at once, so an error hides no earlier change."""
    queue = client.app(rows.app).queue(rows.name) if rows.app else client.queue(rows.name, table=rows.table)
    missing = []
    for job_id in ids or (record.id for record in _dead_records(client, rows, None)):
        if change(queue, job_id):
            print(verb, job_id)
        else:
            missing.append(job_id)
    if ids and missing:
        note(f"zkv: queue {queue.name} has no dead letter {', '.join(missing)}")
        raise typer.Exit(o.NO_SUCH_KEY)


def _dead_records(client: zkv.Client, rows: QueueRows, after: str | None) -> Iterator[Record]:
    while records := run(client.ask, dead_records(rows, after)):
        yield from records
        after = records[-1].id
