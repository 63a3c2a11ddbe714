"""`zkv queues`: list the work queues and the workers of tasks, list and change their jobs, and pause them."""

import json
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import nullcontext
from itertools import islice, starmap
from textwrap import indent
from typing import Annotated, Any, Final
from urllib.parse import quote, unquote

import typer

import zkv
from zkv.cli import options as o
from zkv.cli.cluster.status import table_named
from zkv.cli.file_progress import progress
from zkv.cli.render import is_terminal, note, print_json_array, show_rows
from zkv.client.queues.blocking import wall_ms
from zkv.client.runners import run
from zkv.client.tasks.selection import JobSelection
from zkv.client.tenants.context import name_text
from zkv.core.apps.queues.rows import QueueRows, Record, Span, reference_of
from zkv.core.apps.queues.task_rows import TaskRows, rows_of
from zkv.core.apps.start import require_app_name
from zkv.core.apps.tasks.bulk import Action, change_all, change_letter
from zkv.core.apps.tasks.listing import STATES, JobFilter, ListedJob
from zkv.core.apps.tasks.of_tenants.whole_queue import choose, locate, part_of
from zkv.core.apps.tasks.stored_job import StoredJob
from zkv.core.formats import apps, tenants
from zkv.core.formats.queues import DELIMITER
from zkv.core.formats.tasks import QUEUE_PREFIX
from zkv.core.shardmap.shard_map import ShardMap
from zkv.files.json_file import json_field
from zkv.monitoring.apps import all_apps
from zkv.monitoring.durations import human_duration
from zkv.monitoring.queues import QueueStatus, dead_record, dead_records, find_queues, read_status, read_value
from zkv.monitoring.tasks import Activity, read_activity

app = typer.Typer(invoke_without_command=True)

_TABLE: Final = "queues"
_CELL_CHARACTERS: Final = 80
_CELL_BYTES: Final = 4 * (_CELL_CHARACTERS + 1)
_CANCEL_ADVICE: Final = {
    "running": "; to cancel it, pause the queue, stop the worker that `zkv queues running` shows, and repeat this",
    "dead": "; `zkv queues discard` deletes it",
    "absent": "; use an id that `zkv queues jobs` shows",
}
_DONE: Final = {"cancel": "cancelled", "run_now": "queued", "requeue": "requeued", "discard": "discarded"}
_INDENT: Final = " " * 14
AppOption = Annotated[str | None, typer.Option("--app", metavar="NAME", help="The app that has the queues.")]
QueueArgument = Annotated[
    str, typer.Argument(metavar="QUEUE", help="Name of the queue, such as mail or tasks:default.")
]
IdsArgument = Annotated[list[str] | None, typer.Argument(metavar="[ID]...", help="IDs of jobs, or ID@TENANT.")]
AllOption = Annotated[bool, typer.Option("--all", help="All such jobs of the queue, in place of IDs.")]
TaskOption = Annotated[str | None, typer.Option("--task", metavar="NAME", help="Only the jobs of this task.")]
TenantOption = Annotated[str | None, typer.Option("--tenant", metavar="NAME", help="Only the jobs of this tenant.")]
StateOption = Annotated[str | None, typer.Option("--state", metavar="STATE", help=f"One of {', '.join(STATES)}.")]
TaskQueueArgument = Annotated[str, typer.Argument(metavar="QUEUE", help="A queue of tasks, such as tasks:default.")]
OwnerOption = Annotated[str, typer.Option("--app", metavar="NAME", help="The app that has the queue.")]


@app.callback()
def queues(
    context: typer.Context,
    table: o.TableOption = _TABLE,
    of_app: AppOption = None,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
    as_json: o.JsonOption = False,
) -> None:
    """List queues, workers and schedules, and manage jobs.

    `oldest` is how long the oldest ready job has waited. `~` marks an estimate, and `+` a count that stopped early.
    `held` has the due jobs of restored copies. `--table documents` lists the queues of all apps.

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
    has_held = any(queue.held for queue in found)
    show_rows([_fields(one) if as_json else _cells(one, has_held=has_held) for one in found], as_json=as_json)
    for queue in found:
        if (queue.is_paused or queue.is_held) and not as_json:
            state = "of a restored copy is held" if queue.is_held else "is paused"
            owner = f"--app {queue.app}" if queue.app else f"--table {table}"
            note(f"queue {queue.name} {state} until `zkv queues resume {queue.name} {owner}`")
        if queue.held and not queue.is_held and not as_json:
            note(f"queue {queue.name} has jobs that are held until `zkv tenants release-jobs {queue.app} TENANT`")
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
    tenant: TenantOption = None,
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
            _show_named(client, rows, _references(client, rows, ids, tenant), as_json=as_json)
            return
        letters = list(islice(_dead_records(client, rows, after, tenant), limit + 1))
        if as_json:
            print_json_array(starmap(_letter_fields, _with_values(client, rows, letters[:limit], None)))
        else:
            latest = sorted(letters[:limit], key=lambda record: -record.time_ms)
            cells = [_letter_cells(rows, *letter) for letter in _with_values(client, rows, latest, _CELL_BYTES)]
            show_rows(cells, as_json=False, spare=["value", "attempts"])
    if len(letters) > limit:
        note(f"there are more, of any age: raise --limit, or continue with --after {letters[limit - 1].reference}")
    elif not letters and not as_json:
        note(f"no dead letters{_name_hint(rows)}")


@app.command()
def requeue(
    name: QueueArgument,
    ids: IdsArgument = None,
    every: AllOption = False,
    task: TaskOption = None,
    tenant: TenantOption = None,
    table: o.TableOption = _TABLE,
    of_app: AppOption = None,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
) -> None:
    """Put dead letters at the end of their queue, with their attempts reset.

    Example: zkv queues requeue mail --all
    """
    chosen = _choice(ids, JobFilter(task), every=every)
    with o.connected(address, timeout) as client:
        _change(client, _open(client, table, of_app, name), "requeue", chosen, tenant)


@app.command()
def discard(
    name: QueueArgument,
    ids: IdsArgument = None,
    every: AllOption = False,
    task: TaskOption = None,
    tenant: TenantOption = None,
    yes: o.YesOption = False,
    table: o.TableOption = _TABLE,
    of_app: AppOption = None,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
) -> None:
    """Delete dead letters. --all prompts for confirmation.

    Example: zkv queues discard mail 5f0c2a9e41d7b3861c0e9a47
    """
    chosen = _choice(ids, JobFilter(task), every=every)
    o.confirm(
        f"Delete all dead letters{_of_task(task, tenant)} of queue {name}?", yes=yes or not every, effect="deletes them"
    )
    with o.connected(address, timeout) as client:
        _change(client, _open(client, table, of_app, name), "discard", chosen, tenant)


@app.command()
def jobs(
    of_app: OwnerOption,
    name: Annotated[str | None, typer.Argument(metavar="[QUEUE]", help="Only this queue of tasks.")] = None,
    task: TaskOption = None,
    tenant: TenantOption = None,
    state: StateOption = None,
    limit: Annotated[int, typer.Option(metavar="N", min=1, help="Show at most this many.")] = 100,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
    as_json: o.JsonOption = False,
) -> None:
    """List the jobs of tasks, with their arguments, attempts, next time and last error.

    Example: zkv queues jobs --app shop --task send_invoice --state retrying
    """
    queue = None if name is None else _task_rows(of_app, name).queue
    with o.connected(address, timeout) as client:
        owner = client.app(of_app)
        with nullcontext() if tenant is None else owner.tenant(tenant):
            selection = JobSelection(owner._tasks, task, state, queue, all_tenants=True if tenant is None else None)
        has_table = apps.TABLE in ShardMap(client.shard_map()).tables_by_name  # the app would create it
        selected = iter(selection if has_table else ())
        found = map(_job_fields, islice(selected, limit))
        if as_json:
            print_json_array(found)
        elif cells := [*map(_job_cells, found)]:
            show_rows(cells, as_json=False, spare=["queue", "attempts"])
        else:
            note("no jobs")
        if next(selected, None) is not None:
            note("there are more: raise --limit")


@app.command()
def cancel(
    name: TaskQueueArgument,
    of_app: OwnerOption,
    ids: IdsArgument = None,
    every: AllOption = False,
    task: TaskOption = None,
    tenant: TenantOption = None,
    state: StateOption = None,
    yes: o.YesOption = False,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
) -> None:
    """Cancel jobs that are queued, held, delayed or retrying. --all prompts for confirmation.

    Example: zkv queues cancel tasks:default --app shop --all --task send_invoice
    """
    rows, chosen = _task_rows(of_app, name), _choice(ids, JobFilter(task, state), every=every)
    question = f"Cancel all {state or 'waiting'} jobs{_of_task(task, tenant)} of queue {name}?"
    o.confirm(question, yes=yes or not every, effect="cancels them")
    with o.connected(address, timeout) as client:
        _change(client, rows, "cancel", chosen, tenant)


@app.command()
def run_now(
    name: TaskQueueArgument,
    of_app: OwnerOption,
    ids: IdsArgument = None,
    every: AllOption = False,
    task: TaskOption = None,
    tenant: TenantOption = None,
    state: StateOption = None,
    yes: o.YesOption = False,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
) -> None:
    """Queue jobs that are delayed or retrying. --all prompts for confirmation.

    Example: zkv queues run-now tasks:default --app shop --all --state retrying
    """
    rows, chosen = _task_rows(of_app, name), _choice(ids, JobFilter(task, state), every=every)
    question = f"Run all {state or 'delayed and retrying'} jobs{_of_task(task, tenant)} of queue {name} now?"
    o.confirm(question, yes=yes or not every, effect="queues them")
    with o.connected(address, timeout) as client:
        _change(client, rows, "run_now", chosen, tenant)


@app.command()
def pause(
    name: TaskQueueArgument,
    of_app: OwnerOption,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
) -> None:
    """Keep all workers from claiming the jobs in a queue of tasks. Running jobs finish.

    Example: zkv queues pause tasks:default --app shop
    """
    with o.connected(address, timeout) as client:
        client.app(of_app).pause(_task_rows(of_app, name).queue)
    print("paused", name)


@app.command()
def resume(
    name: QueueArgument,
    table: o.TableOption = _TABLE,
    of_app: AppOption = None,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
) -> None:
    """End the pause of a queue, or its hold in a restored app.

    Example: zkv queues resume tasks:default --app shop
    """
    with o.connected(address, timeout) as client:
        rows = rows_of(_table_of(table, of_app), name, of_app or "")
        if isinstance(rows, TaskRows):
            client.app(rows.app).resume(rows.queue)
        elif not client.delete(rows.pause_key, table=rows.table):
            raise typer.BadParameter(f"{name} is no queue of tasks, and is not paused{_name_hint(rows)}")
    print("resumed", name)


def _task_rows(of_app: str, name: str) -> TaskRows:
    rows = rows_of(_table_of(_TABLE, of_app), name, of_app)
    if not isinstance(rows, TaskRows):
        raise typer.BadParameter(f"{name} is not a queue of tasks{_name_hint(rows)}")
    return rows


def _job_fields(job: ListedJob) -> dict[str, Any]:
    fields = job._asdict() | {"id": reference_of(job.id, job.tenant), "queue": QUEUE_PREFIX + job.queue}
    return fields | ({} if job.tenant is None else {"tenant": job.tenant})


def _job_cells(job: dict[str, Any]) -> dict[str, object]:
    job.pop("tenant", None)  # the id shows it
    arguments = "..." if job["arguments"] is None else json.dumps(job["arguments"], ensure_ascii=False)
    return _with_dates(job) | {"error": _cell(job["error"]), "arguments": _cell(arguments)}


def _of_task(task: str | None, tenant: str | None) -> str:
    return ("" if task is None else f" of task {task}") + ("" if tenant is None else f" of tenant {tenant!r}")


def _table_of(table: str, of_app: str | None) -> str:
    if of_app is None:
        return table
    if table not in (_TABLE, apps.TABLE):
        raise typer.BadParameter("give either --app or --table")
    require_app_name(of_app)
    return apps.TABLE


def _find(client: zkv.Client, table: str, of_app: str | None) -> Iterator[QueueRows]:
    """Yield the queues of a table, of an app, or of all apps. A table that queues create need not exist yet."""
    if table in (_TABLE, apps.TABLE) and table not in ShardMap(client.shard_map()).tables_by_name:
        return
    for owner in run(client.ask, all_apps()) if table == apps.TABLE and not of_app else [of_app or ""]:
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
    return {
        **first,
        **queue.counts._asdict(),
        "held": queue.held,
        "at_least": queue.at_least,
        "oldest_s": queue.oldest_s,
        "paused": queue.is_paused,
    }


def _cells(queue: QueueStatus, *, has_held: bool) -> dict[str, object]:
    counts = queue.counts._asdict() | ({"held": queue.held} if has_held else {})
    return {
        **_names(queue),
        "length": f"~{queue.length:,}" if queue.is_estimated else queue.length,
        **counts,
        **{state: f"{counts[state]:,}+" for state in queue.at_least if state in counts},
        "oldest": human_duration(queue.oldest_s) if queue.oldest_s else None,
    }


def _show_named(client: zkv.Client, rows: QueueRows, ids: list[str], *, as_json: bool) -> None:
    records = {job_id: run(client.ask, dead_record(*run(client.ask, locate(rows, job_id)))) for job_id in ids}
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
        if (value := run(client.ask, read_value(part_of(rows, record.tenant), record.id, bytes_max))) is not None:
            yield record, value


def _letter_fields(record: Record, value: bytes) -> dict[str, object]:
    first = {"id": record.reference, "attempts": record.attempts, "error": record.note, **json_field("value", value)}
    return {**first, "task": record.task, "failed_at": record.time_ms / 1_000 or None, "traceback": record.traceback}


def _letter_cells(rows: QueueRows, record: Record, value: bytes) -> dict[str, object]:
    first = {"id": record.reference, "attempts": record.attempts, "failed_at": record.time_ms / 1_000 or None}
    task = {"task": record.task} if isinstance(rows, TaskRows) else {}
    texts = {"error": _cell(record.note), "value": _cell(value.decode(errors="backslashreplace"))}
    return {**_with_dates(first), **task, **texts}


def _cell(text: str) -> str:
    return " ".join(text[:_CELL_CHARACTERS].split()) + ("..." if len(text) > _CELL_CHARACTERS else "")


def _open(client: zkv.Client, table: str, of_app: str | None, name: str) -> QueueRows:
    table = _table_of(table, of_app)
    if table_named(ShardMap(client.shard_map()), table).delimiter != DELIMITER:
        raise zkv.InvalidRequest(f'a queue needs a range table with the delimiter "/", but table {table} is not one')
    return rows_of(table, name, app=of_app or "")


def _references(client: zkv.Client, rows: QueueRows, ids: list[str], tenant: str | None) -> list[str]:
    """Return the IDs as ID@TENANT. One whose escapes can be part of a tenant's plain name is refused."""
    if tenant is not None:
        part_of(rows, name_text(tenant))  # refuses a queue without tenants
        if any("@" in one for one in ids):
            raise typer.BadParameter("with --tenant, write each ID without @TENANT")
        return [reference_of(one, tenant) for one in ids]
    for one in ids if isinstance(rows, TaskRows) else ():
        written = one.partition("@")[2]
        name = unquote(written)
        if name != written and (quote(name, safe="@") != written or _is_tenant(client, rows, written)):
            raise typer.BadParameter(f"{one!r} can mean the tenant {name!r} or {written!r}; write ID --tenant NAME")
    return ids


def _is_tenant(client: zkv.Client, rows: QueueRows, name: str) -> bool:
    assert isinstance(rows, TaskRows)
    return tenants.is_name(name) and client.get(tenants.row_key(rows.app, name), table=apps.TABLE) is not None


def _choice(ids: list[str] | None, chosen: JobFilter, *, every: bool) -> list[str] | JobFilter:
    if bool(ids) == every:
        raise typer.BadParameter("give either IDs or --all")
    if ids and chosen != JobFilter():
        raise typer.BadParameter("--task and --state need --all")
    return ids or chosen


def _change(
    client: zkv.Client, rows: QueueRows, action: Action, chosen: list[str] | JobFilter, tenant: str | None
) -> None:
    """Change the chosen jobs. Each is printed at once, so an error hides no earlier change."""
    kind = {"cancel": "waiting job", "run_now": "delayed job"}.get(action, "dead letter")
    if isinstance(chosen, JobFilter):
        parts, tenant_id = run(client.ask, choose(rows, tenant))
        if not _change_all(client, parts, action, chosen._replace(tenant_id=tenant_id)):
            note(f"no {kind}s{_of_task(chosen.task, tenant)}{_name_hint(rows)}")
        return
    missing = []
    for job_id in _references(client, rows, chosen, tenant):
        if _change_one(client, action, *run(client.ask, locate(rows, job_id))):
            print(_DONE[action], job_id)
        else:
            missing.append(job_id)
    if action == "cancel" and missing:
        assert isinstance(rows, TaskRows)
        for job_id in missing:
            state = run(client.ask, StoredJob(*run(client.ask, locate(rows, job_id))).status()).state
            note(f"zkv: not cancelled: job {job_id} is {state}{_CANCEL_ADVICE.get(state, '')}")
        raise typer.Exit(o.NO_SUCH_KEY)
    _require_found(rows, missing, kind)


def _change_one(client: zkv.Client, action: Action, rows: QueueRows, job_id: str) -> bool:
    if action in ("requeue", "discard") and rows.partition:
        letters = run(client.ask, rows.all_rows(Span(rows.dead_key(job_id), rows.dead_key(job_id) + b"\0")))
        return bool(letters) and run(client.ask, change_letter(rows, action, letters[0], wall_ms()))
    if action in ("requeue", "discard"):
        queue = client.app(rows.app).queue(rows.name) if rows.app else client.queue(rows.name, table=rows.table)
        return queue.requeue(job_id) if action == "requeue" else queue.discard(job_id)
    assert isinstance(rows, TaskRows)
    job = StoredJob(rows, job_id)
    return run(client.ask, job.cancel() if action == "cancel" else job.run_now(wall_ms()))


def _change_all(client: zkv.Client, parts: Sequence[QueueRows], action: Action, chosen: JobFilter) -> int:
    """A terminal shows the IDs as they are committed, or a progress bar if they are redirected."""
    output, verb = sys.stdout, _DONE[action]  # the bar replaces sys.stdout
    with nullcontext(lambda _: None) if is_terminal(output) else progress(f"jobs {verb}", None, None) as show_count:

        def report(ids: list[str], count: int) -> None:
            print("".join([f"{verb} {job_id}\n" for job_id in ids]), end="", file=output, flush=True)
            show_count(count)

        return run(client.ask, change_all(parts, action, chosen, wall_ms, report))


def _require_found(rows: QueueRows, missing: list[str], kind: str = "dead letter") -> None:
    if missing:
        note(f"zkv: queue {rows.name} has no {kind} {', '.join(missing)}{_name_hint(rows)}")
        raise typer.Exit(o.NO_SUCH_KEY)


def _name_hint(rows: QueueRows) -> str:
    if rows.name.startswith(QUEUE_PREFIX):
        return "" if rows.app else "; a queue of tasks needs --app"
    return f"; for the jobs of tasks, name the queue {QUEUE_PREFIX}{rows.name}" if rows.app else ""


def _dead_records(client: zkv.Client, rows: QueueRows, after: str | None, tenant: str | None) -> Iterator[Record]:
    parts, tenant_id = run(client.ask, choose(rows, tenant))
    first, after = (rows, None) if after is None else run(client.ask, locate(rows, after))
    order = ["", *apps.partitions(rows.app)].index
    for part in [part for part in parts if order(part.partition) >= order(first.partition)]:
        last = after if part.partition == first.partition else None
        while records := run(client.ask, dead_records(part, last, tenant_id)):
            yield from records
            last = records[-1].id
