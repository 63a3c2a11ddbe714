"""What the code of a task, and the hooks around it, can know about the job that runs."""

import decimal
from contextvars import ContextVar
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any, Final

from zkv.errors import InvalidRequest


@dataclass(slots=True)
class RunningJob:
    """One attempt of a job: its `id`, the names of its `task` and `queue`, and its `args` and `kwargs`.

    `attempt` counts from 1 to `max_attempts`. `tenant` is the name of the job's tenant, or None for a shared task.
    """

    id: str
    task: str
    queue: str
    attempt: int
    max_attempts: int
    args: tuple[Any, ...]
    kwargs: dict[str, Any]
    _due_ms: int = field(repr=False)
    _tick_ms: int | None = field(default=None, repr=False)
    tenant: str | None = field(default=None, repr=False)

    @property
    def due(self) -> datetime:
        """The time from which this attempt has waited for a worker."""
        return datetime.fromtimestamp(self._due_ms / 1_000, UTC)

    @property
    def tick(self) -> datetime | None:
        """The tick for which a schedule has queued this job, in UTC, or None for any other job. A retry keeps it."""
        return None if self._tick_ms is None else datetime.fromtimestamp(self._tick_ms / 1_000, UTC)


RUNNING: Final = ContextVar[RunningJob | None]("zkv.job", default=None)


def use_own_decimal_context() -> None:
    """Replace the decimal context by a copy. It is mutable, and all copies of the context variables share it."""
    decimal.setcontext(decimal.getcontext().copy())


def current_job() -> RunningJob:
    """Return the job whose task makes this call. Raises InvalidRequest outside of a job."""
    job = RUNNING.get()
    if job is None:
        raise InvalidRequest(
            "current_job() was called outside of a job", advice="use `enqueue`; a direct call has no job"
        )
    return job
