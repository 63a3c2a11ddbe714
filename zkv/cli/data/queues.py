"""`zkv queues`: list the work queues and the workers of tasks, and show, requeue and discard dead letters."""

import time
from collections.abc import Callable, Iterator
from itertools import islice, starmap
from textwrap import indent
from typing import Annotated, Any, Final

import typer

import zkv
from zkv.cli import options as o
from zkv.cli.cluster.status import table_named
from zkv.cli.render import note, print_json_array, show_rows
from zkv.client.queues import wall_ms
from zkv.client.runners import run
from zkv.core.client.app_start import require_app_name
from zkv.core.client.queues.rows import QueueRows, Record
from zkv.core.client.queues.task_rows import TaskRows, rows_of
from zkv.core.formats import apps
from zkv.core.formats.queues import DELIMITER
from zkv.core.formats.tasks import QUEUE_PREFIX
from zkv.core.shardmap.shard_map import ShardMap
from zkv.files.json_file import json_field
from zkv.monitoring.apps import find_app
from zkv.monitoring.durations import human_duration
from zkv.monitoring.queues import QueueStatus, dead_record, dead_records, find_queues, read_status, read_value
from zkv.monitoring.tasks import Activity, read_activity

app = typer.Typer(invoke_without_command=True)

_TABLE: Final = "queues"
_CELL_CHARACTERS: Final = 80
_CELL_BYTES: Final = 4 * (_CELL_CHARACTERS + 1)
_INDENT: Final = " " * 14
AppOption = Annotated[str | None, typer.Option("--app", metavar="NAME", help="The app that has the queues.")]
QueueArgument = Annotated[
    str, typer.Argument(metavar="QUEUE", help="Name of the queue, such as mail or tasks:default.")
]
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
    """List queues, workers and schedules, and manage dead letters.

    `oldest` is how long the oldest ready job has waited. `~` marks an estimate, and `+` a count that stopped early.
    `--table documents` lists the queues of all apps.

    Example: zkv queues --json
    Example: zkv queues --app shop
    """
    if context.invoked_subcommand is not None:
        return
    table = _table_of(table, of_app)
    with o.connected(address, timeout) as client:
        found = [
            run(client.ask, read_status(table, rows.name, wall_ms(), rows.app)) for rows in _find(client, table, of_app)
        ]
    show_rows([*map(_fields if as_json else _cells, found)], as_json=as_json)
    if not found and not as_json:
        hint = "; the queues of an app need --app" if table == _TABLE else ""
        note(f"no queue of the app {of_app} has jobs" if of_app else f"no queue in table {table} has jobs{hint}")


@app.command()
def workers(
    of_app: AppOption = None,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
    as_json: o.JsonOption = False,
) -> None:
    """List the workers of each queue of tasks, as HOST:PID. The queues of a worker share its slots.

    Example: zkv queues workers --app shop
    """
    with o.connected(address, timeout) as client:
        _show_activity(client, of_app, lambda activity: activity.workers, "no worker runs tasks", as_json=as_json)


@app.command()
def running(
    of_app: AppOption = None,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
    as_json: o.JsonOption = False,
) -> None:
    """List the running jobs of tasks.

    Example: zkv queues running --app shop
    """
    with o.connected(address, timeout) as client:
        _show_activity(
            client, of_app, lambda activity: activity.running, "no job of a task is running", as_json=as_json
        )


@app.command()
def schedules(
    of_app: AppOption = None,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
    as_json: o.JsonOption = False,
) -> None:
    """List the schedules of tasks, with their next ticks and the number of workers whose code has them.

    Example: zkv queues schedules --app shop
    """
    with o.connected(address, timeout) as client:
        _show_activity(
            client, of_app, lambda activity: activity.schedules, "no worker has stored a schedule", as_json=as_json
        )


@app.command()
def show(
    name: QueueArgument,
    ids: IdsArgument = None,
    limit: Annotated[int, typer.Option(metavar="N", min=1, help="Show at most this many.")] = 100,
    after: Annotated[str | None, typer.Option(metavar="ID", help="Begin after this dead letter.")] = None,
    table: o.TableOption = _TABLE,
    of_app: AppOption = None,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
    as_json: o.JsonOption = False,
) -> None:
    """Show the dead letters of a queue. With IDs or --json, they have their tracebacks, and are not shortened.

    --limit and --after choose letters in the order of their IDs. The table shows the latest of those first.

    Example: zkv queues show mail
    Example: zkv queues show tasks:default --app shop
    """
    if ids and (after is not None or len(ids) > limit):
        raise typer.BadParameter("IDs cannot be combined with --after, or exceed --limit")
    with o.connected(address, timeout) as client:
        rows = _open(client, table, of_app, name)
        if ids:
            _show_named(client, rows, ids, as_json=as_json)
            return
        letters = list(islice(_dead_records(client, rows, after), limit + 1))
        if as_json:
            print_json_array(starmap(_letter_fields, _with_values(client, rows, letters[:limit], None)))
        else:
            latest = sorted(letters[:limit], key=lambda record: -record.time_ms)
            cells = [_letter_cells(rows, *letter) for letter in _with_values(client, rows, latest, _CELL_BYTES)]
            show_rows(cells, as_json=False, spare=["value", "attempts"])
    if len(letters) > limit:
        note(f"there are more, of any age: raise --limit, or continue with --after {letters[limit - 1].id}")
    elif not letters and not as_json:
        note(f"no dead letters{_name_hint(rows)}")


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


def _find(client: zkv.Client, table: str, of_app: str | None) -> Iterator[QueueRows]:
    """Yield the queues of a table, of an app, or of all apps. A table that queues create need not exist yet."""
    if table in (_TABLE, apps.TABLE) and table not in ShardMap(client.shard_map()).tables_by_name:
        return
    for owner in _apps(client) if table == apps.TABLE and not of_app else [of_app or ""]:
        cursor: str | None = None
        while True:
            names, cursor = run(client.ask, find_queues(table, cursor, owner))
            yield from (rows_of(table, name, owner) for name in names)
            if cursor is None:
                break


def _show_activity(
    client: zkv.Client,
    of_app: str | None,
    list_of: Callable[[Activity], list[dict[str, Any]]],
    if_empty: str,
    *,
    as_json: bool,
) -> None:
    found = []
    for rows in _find(client, _table_of(apps.TABLE, of_app), of_app):
        if not isinstance(rows, TaskRows):
            continue
        activity = run(client.ask, read_activity(rows))
        found += [{"app": rows.app, "queue": rows.name, **row} for row in list_of(activity)]
        if activity.is_cut:
            note(f"the list can be incomplete for queue {rows.name} of the app {rows.app}")
    show_rows(found if as_json else [*map(_with_dates, found)], as_json=as_json)
    if not found and not as_json:
        note(if_empty)


def _with_dates(row: dict[str, Any]) -> dict[str, object]:
    """Return the row with a date for each of its times, whose names end with `_at`."""
    times = {name: time.gmtime(value) for name, value in row.items() if name.endswith("_at") and value is not None}
    return row | {name: time.strftime("%Y-%m-%dT%H:%M:%SZ", value) for name, value in times.items()}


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


def _show_named(client: zkv.Client, rows: QueueRows, ids: list[str], *, as_json: bool) -> None:
    records = {job_id: run(client.ask, dead_record(rows, job_id)) for job_id in ids}
    letters = starmap(_letter_fields, _with_values(client, rows, [*filter(None, records.values())], None))
    if as_json:
        print_json_array(letters)
    else:
        for letter in letters:
            _print_letter(_with_dates(letter))
    _require_found(rows, [job_id for job_id, record in records.items() if record is None])


def _print_letter(fields: dict[str, object]) -> None:
    """Further lines of a text are indented, so that none of them looks like a field."""
    for name, value in fields.items():
        if value not in (None, ""):
            print(f"{name.replace('_', ' '):<{len(_INDENT)}}{indent(str(value), _INDENT).strip()}")
    print()


def _with_values(
    client: zkv.Client, rows: QueueRows, records: list[Record], bytes_max: int | None
) -> Iterator[tuple[Record, bytes]]:
    """Yield each dead letter that still exists with its value. The values are read one at a time."""
    for record in records:
        if (value := run(client.ask, read_value(rows, record.id, bytes_max))) is not None:
            yield record, value


def _letter_fields(record: Record, value: bytes) -> dict[str, object]:
    first = {"id": record.id, "attempts": record.attempts, "error": record.note, **json_field("value", value)}
    return {**first, "task": record.task, "failed_at": record.time_ms / 1_000 or None, "traceback": record.traceback}


def _letter_cells(rows: QueueRows, record: Record, value: bytes) -> dict[str, object]:
    first = {"id": record.id, "attempts": record.attempts, "failed_at": record.time_ms / 1_000 or None}
    task = {"task": record.task} if isinstance(rows, TaskRows) else {}
    texts = {"error": _cell(record.note), "value": _cell(value.decode(errors="backslashreplace"))}
    return {**_with_dates(first), **task, **texts}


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
    missing, changed = [], 0
    for job_id in ids or (record.id for record in _dead_records(client, rows, None)):
        if change(queue, job_id):
            print(verb, job_id)
            changed += 1
        else:
            missing.append(job_id)
    if ids:
        _require_found(rows, missing)
    elif not changed:
        note(f"no dead letters{_name_hint(rows)}")


def _require_found(rows: QueueRows, missing: list[str]) -> None:
    if missing:
        note(f"zkv: queue {rows.name} has no dead letter {', '.join(missing)}{_name_hint(rows)}")
        raise typer.Exit(o.NO_SUCH_KEY)


def _name_hint(rows: QueueRows) -> str:
    if rows.name.startswith(QUEUE_PREFIX):
        return "" if rows.app else "; a queue of tasks needs --app"
    return f"; for the jobs of tasks, name the queue {QUEUE_PREFIX}{rows.name}" if rows.app else ""


def _dead_records(client: zkv.Client, rows: QueueRows, after: str | None) -> Iterator[Record]:
    while records := run(client.ask, dead_records(rows, after)):
        yield from records
        after = records[-1].id
