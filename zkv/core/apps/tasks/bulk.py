"""Cancels, starts, requeues or discards many jobs, one batch at a time.

Each change requires the version of the record that was listed. So a job that a worker takes meanwhile is left alone.
"""

from collections.abc import Callable, Sequence
from typing import Final, Literal, NamedTuple

from zkv.core.apps.queues.rows import QueueRows
from zkv.core.apps.queues.task_rows import TaskRows
from zkv.core.apps.tasks.listing import Found, JobFilter, ListedState, find_records
from zkv.core.apps.tasks.stored_job import cancellation, early_start
from zkv.core.client import operations as ops
from zkv.core.client.concurrent_steps import concurrently
from zkv.core.client.scan import ScanRow
from zkv.core.client.steps import Steps
from zkv.core.shard.atomic_batch import Append, AtomicOperation, CheckVersion, PutWithTtl
from zkv.core.shard.commands import Delete, Put
from zkv.errors import InvalidRequest, OutOfDiskSpace, QuotaExceeded, ZkvError

Action = Literal["cancel", "run_now", "requeue", "discard"]
STATES_OF: Final[dict[Action, tuple[ListedState, ...]]] = {
    "cancel": ("queued", "held", "delayed", "retrying"),
    "run_now": ("delayed", "retrying"),
    "requeue": ("dead",),
    "discard": ("dead",),
}
_BATCH_JOBS: Final = 100  # a job needs up to 9 operations


class Changed(NamedTuple):
    """`ids` has the references of the jobs that one step has changed. The `cursor` is None at the end."""

    ids: list[str]
    cursor: str | None


def states_for(action: Action, chosen: JobFilter) -> list[ListedState]:
    """Return the selected states to which the action applies. Raises InvalidRequest if there is none."""
    states = [state for state in chosen.states() if state in STATES_OF[action]]
    if not states:
        raise InvalidRequest(f"{action} is for jobs that are {' or '.join(STATES_OF[action])}, not {chosen.state}")
    return states


def change_jobs(rows: QueueRows, action: Action, chosen: JobFilter, cursor: str | None, wall_ms: int) -> Steps[Changed]:
    """Apply the action to the next of the selected jobs.

    A job that "run_now" has started can fail, and be delayed again. So the cursor has the version of the first change,
    and that action skips newer records.
    """
    position, _, digits = (cursor or "").partition(".")
    first_version = int(digits[:20]) if digits.isdecimal() else 0
    states = states_for(action, chosen)
    found, after = yield from find_records(
        rows, chosen.task, states, position, _BATCH_JOBS, rereads=action == "cancel", tenant_id=chosen.tenant_id
    )
    if action == "run_now" and first_version:
        found = [one for one in found if one.row[1] < first_version]
    versions = yield from _commit(rows, action, found, wall_ms)
    first_version = first_version or min(versions.values(), default=0)
    return Changed(list(versions), None if after is None else f"{after}.{first_version}")


def change_all(
    queues: Sequence[QueueRows],
    action: Action,
    chosen: JobFilter,
    wall_ms: Callable[[], int],
    report: Callable[[list[str], int], object],
) -> Steps[int]:
    """Change all selected jobs, and return their number. `report` gets the ids of each step, and the number so far."""
    count = 0
    for rows in queues:
        cursor: str | None = ""
        while cursor is not None:
            try:
                ids, cursor = yield from change_jobs(rows, action, chosen, cursor, wall_ms())
            except ZkvError as error:
                raise error.with_effect("unknown" if count else error.effect) from None
            count += len(ids)
            report(ids, count)
    return count


def change_letter(rows: QueueRows, action: Action, row: ScanRow, wall_ms: int) -> Steps[bool]:
    """Requeue or discard the dead letter that was read as this row. Return False if it has changed since."""
    return bool((yield from _commit(rows, action, [Found(row, rows.record(row), "dead")], wall_ms)))


def _commit(rows: QueueRows, action: Action, found: Sequence[Found], wall_ms: int) -> Steps[dict[str, int]]:
    """Change the jobs together, or else each alone. Returns a version of its commit for each changed id."""
    if not found:
        return {}
    operations = [operation for one in found for operation in _change(rows, action, one, wall_ms)]
    refusal: ZkvError | None = None
    try:
        results = yield rows.batch(*operations)
    except (QuotaExceeded, OutOfDiskSpace) as error:
        results, refusal = None, error
    if refusal is not None:  # without its old record, a move looks like a new job
        records = yield ops.mget([one.row[0] for one in found], table=rows.table)
        if None not in records.values():
            raise refusal
    if results is not None:
        puts = [place for place, one in enumerate(operations) if isinstance(one, Put | PutWithTtl | Append)]
        return dict.fromkeys([one.record.reference for one in found], results[puts[0]] if puts else 0)
    if len(found) == 1:
        return {}
    try:
        parts = yield from concurrently([_commit(rows, action, [one], wall_ms) for one in found])
    except ZkvError as error:
        raise error.with_effect("unknown") from None  # the other jobs can have changed
    return {job_id: version for part in parts for job_id, version in part.items()}


def _change(rows: QueueRows, action: Action, found: Found, wall_ms: int) -> list[AtomicOperation]:
    row, record = found.row, found.record
    if action == "requeue":
        return [Delete(row[0], row[1]), *rows.to_end(record.restarted().ready_from(wall_ms))]
    if action == "discard":
        return [Delete(row[0], row[1]), *rows.discard(row[0].removeprefix(rows.dead.start).decode(errors="replace"))]
    assert isinstance(rows, TaskRows)
    same_job = CheckVersion(rows.cancel_key(record.id, record.nonce), 0)  # otherwise another job can have its id
    return [same_job, *(cancellation(rows, row) if action == "cancel" else early_start(rows, row, wall_ms))]
