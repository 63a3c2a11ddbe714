"""What is stored of the job of a Django task, and the TaskResult that shows it.

The job's argument is a Call, and its result a Success. Its state is that of the job. Django also shows each attempt,
which a job does not keep. So a row with a TTL lists them; that row decides nothing, and can be missing.
"""

import json
import logging
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any, Final

import msgspec
from django.conf import settings
from django.utils import timezone

from zkv.client.app import App
from zkv.core.formats import apps
from zkv.django.framework import Task, TaskError, TaskResult, TaskResultStatus, normalize_json
from zkv.errors import ZkvError

_LOG: Final = logging.getLogger("zkv.django")
_INCOMPLETE: Final = "the result of job %s can lack the details of an attempt: %s"


class Call(msgspec.Struct):
    """What `enqueue` was given."""

    args: list[Any]
    kwargs: dict[str, Any]
    enqueued_at: datetime
    run_after: datetime | None


class Attempt(msgspec.Struct):
    """One attempt. `error_class` is the path of the class of its exception. An unrecorded attempt has the defaults."""

    worker: str = ""
    started_at: datetime | None = None
    ended_at: datetime | None = None
    error_class: str = ""
    traceback: str = ""


class Success(msgspec.Struct):
    """A job that has returned `value`."""

    call: Call
    attempts: list[Attempt]
    value: Any


class AttemptRow:
    """The row with the attempts of one job."""

    def __init__(self, app: App, job_id: str) -> None:
        self._app = app
        self._job_id = job_id
        self._key = apps.attempts_key(app.name, job_id)

    def read(self, count: int | None) -> list[Attempt]:
        """Return the first `count` attempts, or else all that are recorded."""
        stored = None if count == 0 else self._app.client.get(self._key, table=apps.TABLE)
        found = msgspec.json.decode(stored or b"[]", type=list[Attempt])
        return found if count is None else found[:count] + [Attempt() for _ in range(count - len(found))]

    def before(self, number: int) -> list[Attempt]:
        """Return the attempts before this one. They count as unrecorded if the row cannot be read."""
        try:
            return self.read(number - 1)
        except ZkvError as error:
            _LOG.warning(_INCOMPLETE, self._job_id, error)
            return [Attempt() for _ in range(number - 1)]

    def write(self, attempts: list[Attempt]) -> None:
        """Keep the attempts as long as a result. A job must also run in a full table, so an error is only logged."""
        ttl_s = self._app._tasks.task_of(self._job_id).options.result_ttl_ms / 1_000
        try:
            self._app.client.put(self._key, msgspec.json.encode(attempts), table=apps.TABLE, ttl_s=ttl_s)
        except ZkvError as error:
            _LOG.warning(_INCOMPLETE, self._job_id, error)


def new_call(task: Task, args: Any, kwargs: Any) -> Call:
    """Return the call of a task at this time. Raises TypeError or ValueError unless the arguments are JSON values."""
    due = task.run_after
    if due is not None and timezone.is_naive(due):
        due = timezone.make_aware(due, timezone.get_default_timezone())
    return Call(as_json(args), as_json(kwargs), datetime.now(UTC), due and due.astimezone(UTC))


def as_json(value: object) -> Any:
    """Return a value as Django promises it: after a round trip through JSON. Raises TypeError or ValueError."""
    return json.loads(json.dumps(normalize_json(value), allow_nan=False, ensure_ascii=False).encode())


def task_result(
    task: Task, job_id: str, status: TaskResultStatus, call: Call, attempts: list[Attempt], value: object = None
) -> TaskResult:
    """Return the TaskResult of a job."""
    first, last = (attempts[0], attempts[-1]) if attempts else (Attempt(), Attempt())
    is_finished = status in (TaskResultStatus.SUCCESSFUL, TaskResultStatus.FAILED)
    failed = [one for one in attempts if one.error_class]
    result = TaskResult(
        task=replace(task, run_after=_shown(call.run_after)),
        id=job_id,
        status=status,
        enqueued_at=_shown(call.enqueued_at),
        started_at=_shown(first.started_at),
        last_attempted_at=_shown(last.started_at),
        finished_at=_shown(last.ended_at) if is_finished else None,
        args=call.args,
        kwargs=call.kwargs,
        backend=task.backend,
        errors=[TaskError(exception_class_path=one.error_class, traceback=one.traceback) for one in failed],
        worker_ids=[one.worker for one in attempts],
    )
    object.__setattr__(result, "_return_value", value)  # as Django's own backends do
    return result


def _shown(time: datetime | None) -> Any:
    return time if time is None or settings.USE_TZ else timezone.make_naive(time, timezone.get_default_timezone())
