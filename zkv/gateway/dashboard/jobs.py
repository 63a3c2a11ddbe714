"""Lists and changes the jobs of a queue of tasks for the console, and pauses that queue."""

from collections.abc import Callable
from typing import Final, Literal, TypeAlias, TypeVar

import msgspec

from zkv.client.aio import AsyncClient
from zkv.client.runners import run_async
from zkv.core.apps.queues.rows import reference_of
from zkv.core.apps.queues.task_rows import TaskRows
from zkv.core.apps.tasks import pauses
from zkv.core.apps.tasks.bulk import STATES_OF, Action, change_jobs
from zkv.core.apps.tasks.listing import JobFilter, ListedJob, list_jobs
from zkv.core.apps.tasks.of_tenants.whole_queue import across, choose, locate
from zkv.core.apps.tasks.stored_job import StoredJob
from zkv.core.client.concurrent_steps import concurrently
from zkv.core.client.steps import Steps
from zkv.errors import ConditionFailed
from zkv.gateway.dashboard.dead_letters import read_letter
from zkv.gateway.dashboard.names import job_names
from zkv.gateway.dashboard.sources import Shown
from zkv.gateway.dashboard.texts import bytes_of, line_of, preview_of, text_of
from zkv.net import machine

T = TypeVar("T")
_Batch: TypeAlias = Steps[tuple[list[T], str | None]]  # items, and the cursor for further ones
PAGE_JOBS: Final = 10  # their bodies, of up to VALUE_BYTES_MAX each, must fit into REPLY_BYTES_MAX together


class JobChange(msgspec.Struct, forbid_unknown_fields=True):
    """What the user does with the job whose id is `name`."""

    action: Literal["cancel", "run_now"]
    name: str


class BulkChange(msgspec.Struct, forbid_unknown_fields=True):
    """What the user does with all jobs of a filter. `cursor` is from the answer to the last batch."""

    action: Action
    cursor: str | None = None


class PauseChange(msgspec.Struct, forbid_unknown_fields=True):
    """Whether the queue shall be paused."""

    is_paused: bool


class Jobs:
    """The jobs of one queue, opened for one request. A `task`, `state` or `tenant` of None stands for any."""

    def __init__(
        self, client: AsyncClient, rows: TaskRows, task: str | None, state: str | None, tenant: str | None
    ) -> None:
        self._ask = client.ask
        self._rows = rows
        self._chosen = JobFilter(None if task is None else _name_in(task), state)
        self._tenant = None if tenant is None else _name_in(tenant)

    async def page(self, cursor: str | None) -> Shown:
        """Return the next jobs, and the states to which each action applies. A page with a cursor can be empty.

        A dead job also has the fields of its dead letter.
        """
        items, cursor = await run_async(self._ask, self._next(cursor, _page_of))
        is_paused = await run_async(self._ask, pauses.is_paused(self._rows))
        return {"items": items, "cursor": cursor, "is_paused": is_paused, "states_of": STATES_OF}

    async def change_one(self, change: JobChange) -> None:
        """Cancel a job or end its delay. Raises ConditionFailed if its state does not allow that."""
        job = StoredJob(*await run_async(self._ask, locate(self._rows, _name_in(change.name))))
        steps = job.cancel() if change.action == "cancel" else job.run_now(_wall_ms())
        if not await run_async(self._ask, steps):
            needed = "waiting" if change.action == "cancel" else "delayed"
            raise ConditionFailed(f"the job is not {needed} any more")

    async def change_batch(self, change: BulkChange) -> Shown:
        """Change the next jobs of the filter, and return their `count` and the `cursor` for further ones."""

        def change_in(part: TaskRows, chosen: JobFilter, cursor: str | None) -> _Batch[str]:
            return change_jobs(part, change.action, chosen, cursor, _wall_ms())

        ids, cursor = await run_async(self._ask, self._next(change.cursor, change_in))
        return {"count": len(ids), "cursor": cursor}

    async def change_pause(self, change: PauseChange) -> None:
        """Pause or resume the queue. Raises NotPossible if one of its workers would ignore the pause."""
        await run_async(self._ask, pauses.pause(self._rows) if change.is_paused else pauses.resume(self._rows))

    def _next[T](self, cursor: str | None, step: Callable[[TaskRows, JobFilter, str | None], _Batch[T]]) -> _Batch[T]:
        """Run `step` on the next jobs of the tenant, or of the whole queue. Raises NoSuchTenant."""
        if self._tenant is None:
            return (yield from across(self._rows, cursor, lambda part, at: step(part, self._chosen, at)))
        (part,), tenant_id = yield from choose(self._rows, self._tenant)
        assert isinstance(part, TaskRows)
        return (yield from step(part, self._chosen._replace(tenant_id=tenant_id), cursor))


def _page_of(part: TaskRows, chosen: JobFilter, cursor: str | None) -> _Batch[Shown]:
    page = yield from list_jobs(part, chosen, cursor, PAGE_JOBS)
    dead = [job for job in page.jobs if job.state == "dead"]
    letters = yield from concurrently([read_letter(part, job._stored_id) for job in dead])
    by_id = {job._stored_id: letter for job, letter in zip(dead, letters, strict=True)}
    return [_listed(part, job) | by_id.get(job._stored_id, {}) for job in page.jobs], page.cursor


def _listed(rows: TaskRows, job: ListedJob) -> Shown:
    """An entry has only the beginning of the arguments. The page reads them from the row `body` on demand."""
    return {
        **job_names(reference_of(job.id, job.tenant)),
        "task": line_of(job.task.encode()),
        "state": job.state,
        "attempts": job.attempts,
        "due_at": job.due_at,
        "error": text_of(job.error.encode()),
        "preview": None if job.arguments is None else preview_of(msgspec.json.encode(job.arguments)),
        "body": line_of(rows.body_key(job._stored_id)),
    }


def _name_in(text: str) -> str:
    return bytes_of(text).decode(errors="replace")


def _wall_ms() -> int:
    return int(machine.wall_s() * 1_000)
