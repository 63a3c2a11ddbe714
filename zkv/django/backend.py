"""The class that Django's setting TASKS names, and the app that `zkv worker` runs for it."""

from datetime import UTC, datetime
from typing import Any, Final

import django
from django.apps import apps
from django.core.exceptions import ImproperlyConfigured

from zkv.client.app import App
from zkv.client.runners import run
from zkv.client.tasks.definitions import TaskDefinition
from zkv.core.apps.queues.task_rows import TaskRows
from zkv.django.framework import (
    BaseTaskBackend,
    Task,
    TaskResult,
    TaskResultDoesNotExist,
    TaskResultStatus,
    signals,
    task_backends,
)
from zkv.django.registry import Registry
from zkv.django.results import AttemptRow, new_call, task_result
from zkv.monitoring.queues import dead_record, read_value

_OF_APP: Final = ("keys", "timeout_s", "wait_s")
_OF_TASKS: Final = ("max_attempts", "backoff_s", "time_limit_s", "result_ttl_s")
_OPTIONS: Final = ("app", "address", *_OF_APP, *_OF_TASKS)
_STATUSES: Final = {"running": TaskResultStatus.RUNNING, "dead": TaskResultStatus.FAILED}
_REGISTRIES: Final[dict[str, Registry]] = {}  # by their settings, because Django makes a backend for each thread


class TaskBackend(BaseTaskBackend):  # type: ignore[misc]  # Django has no annotations
    """Stores Django's tasks as the jobs of an app. Raises ImproperlyConfigured."""

    supports_defer = True
    supports_async_task = True
    supports_get_result = True
    supports_priority = False

    def __init__(self, alias: str, params: dict[str, Any]) -> None:
        super().__init__(alias, params)
        given = alias, list(params.get("QUEUES", ["default"])), self.options
        key = repr(given)
        self._registry = _REGISTRIES.get(key) or _REGISTRIES.setdefault(key, _new_registry(*given))

    def validate_task(self, task: Task) -> None:
        """Check and register a task. Django calls this when it is defined. Raises InvalidTask."""
        super().validate_task(task)
        self._registry.add(task)

    def enqueue(self, task: Task, args: Any, kwargs: Any) -> TaskResult:
        """Queue a job at once, even within a transaction of Django's database."""
        self.validate_task(task)
        call = new_call(task, args, kwargs)
        job = self._registry.app_task(task).using(at=call.run_after).enqueue(call)
        result = task_result(task.using(backend=self.alias), job.id, TaskResultStatus.READY, call, [])
        signals.task_enqueued.send(type(self), task_result=result)
        return result

    def get_result(self, result_id: str) -> TaskResult:
        """Read the present state of a job. Raises TaskResultDoesNotExist."""
        if (found := self._registry.find(result_id)) is None:
            self._registry.add_all()
            found = self._registry.find(result_id)
        if found is None:
            raise TaskResultDoesNotExist(f"{result_id!r} is not the id of a job of any imported task.")
        while True:
            if (result := self._read(*found, result_id)) is not None:
                return result

    def _read(self, task: Task, definition: TaskDefinition, job_id: str) -> TaskResult | None:
        """Return None if the job has changed between the reads."""
        app = self._registry.app
        status = run(app._connection.ask, definition.jobs.status(job_id))
        if status.result is not None:
            done = definition.signature.decode_result(status.result)
            return task_result(task, job_id, TaskResultStatus.SUCCESSFUL, done.call, done.attempts, done.value)
        if status.has_ended and status.state != "dead":
            raise TaskResultDoesNotExist(f"{job_id} has no result: {status.error or f'the job is {status.state}'}.")
        rows = TaskRows(app.name, task.queue_name)
        if (data := run(app.client.ask, read_value(rows, job_id, None))) is None:
            return None
        attempts = AttemptRow(app, job_id).read(None if status.state == "queued" else status.attempts)
        if status.state == "dead" and not (last := attempts[-1]).error_class:  # it has crashed, or the row has expired
            if (letter := run(app.client.ask, dead_record(rows, job_id))) is None:
                return None
            last.error_class, last.traceback = "zkv.JobFailed", letter.traceback or letter.note
            last.ended_at = datetime.fromtimestamp(letter.time_ms / 1_000, UTC)
        (call,) = definition.signature.decode(data, checks_fields=False).args
        return task_result(task, job_id, _STATUSES.get(status.state, TaskResultStatus.READY), call, attempts)


def get_app(alias: str = "default") -> App:
    """Set up Django, import the project's tasks, and return the app of a backend, for `zkv worker` and `run_jobs`."""
    if not apps.ready:
        django.setup()
    backend = task_backends[alias]
    if not isinstance(backend, TaskBackend):
        raise ImproperlyConfigured(f'The BACKEND of TASKS["{alias}"] must be "zkv.django.TaskBackend".')
    backend._registry.add_all()
    return backend._registry.app


def _new_registry(alias: str, queues: list[str], options: dict[str, Any]) -> Registry:
    setting = f'TASKS["{alias}"]'
    if unknown := options.keys() - _OPTIONS:
        raise ImproperlyConfigured(f"{setting} has no option {min(unknown)}. Its OPTIONS are {', '.join(_OPTIONS)}.")
    if "app" not in options:
        raise ImproperlyConfigured(f'{setting} needs the name of a zkv app, as in "OPTIONS": {{"app": "shop"}}.')
    if not queues:
        raise ImproperlyConfigured(f"{setting} must list its QUEUES, because workers serve only those.")
    addresses = [options["address"]] if "address" in options else []
    app = App(options["app"], *addresses, **{name: options[name] for name in _OF_APP if name in options})
    of_tasks: dict[str, Any] = {name: options[name] for name in _OF_TASKS if name in options}
    return Registry(alias, app, queues, {"max_attempts": 1, **of_tasks})
