"""The app of a backend. It has one task for each Django task and queue, since `using` can choose any queue."""

import sys
from contextlib import suppress
from dataclasses import replace
from functools import cache
from importlib import import_module
from threading import Lock
from types import ModuleType
from typing import Any

from django.conf import settings
from django.utils.module_loading import autodiscover_modules

from zkv.client.app import App
from zkv.client.guards import PerProcess
from zkv.client.tasks.definitions import TaskDefinition
from zkv.client.tasks.task import Task as AppTask
from zkv.django.execution import closing_old_connections, execute
from zkv.django.framework import InvalidTask, Task
from zkv.django.results import Call, Success
from zkv.errors import InvalidRequest


class Registry:
    """The tasks of the backend `alias`, with these `options` of `app.task`. All threads of a process share it."""

    def __init__(self, alias: str, app: App, queues: list[str], options: dict[str, Any]) -> None:
        self.app = app
        self._alias = alias
        self._queues = queues
        self._options = options
        self._declared: dict[str, Task] = {}  # by the name of the app's task
        self._lock = PerProcess(Lock)  # a fork can happen while another thread holds it
        app.around_job(closing_old_connections)

    def add(self, task: Task) -> None:
        """Register a task for all queues, unless that is done. Raises InvalidTask."""
        try:
            with self._lock():
                for queue in self._queues:
                    self._add(task, queue)
        except InvalidRequest as error:
            raise InvalidTask(str(error)) from error

    def add_all(self) -> None:
        """Register the tasks of the project. That includes those of other backends, which `using` can send here."""
        variables = self.app._tasks.variables
        for task in _project_tasks():
            with suppress(InvalidTask):  # `using` refuses it too
                self.add(task)
        self.app._tasks.variables = variables  # a test calls this, and its jobs must not get the test's variables

    def app_task(self, task: Task) -> AppTask[[Call], Success]:
        """Return the app's task for a registered task."""
        return AppTask(self.app._tasks.by_name[_name_of(task, task.queue_name)])

    def find(self, job_id: str) -> tuple[Task, TaskDefinition] | None:
        """Return the Django task and the app's task of a job, if they are registered."""
        with self._lock():
            known = [self.app._tasks.by_name[name] for name in self._declared]
        for definition in known:
            if definition.options.has_job(job_id):
                return self._in_queue(self._declared[definition.name], definition.options.queue), definition
        return None

    def _add(self, task: Task, queue: str) -> None:
        def run(call: Call) -> Success:
            return execute(self.app, self._in_queue(task, queue), call)

        name = _name_of(task, queue)
        known = self._declared.get(name)
        if known is None:
            self.app.task(name=name, queue=queue, **self._options)(run)
            self._declared[name] = task
        elif (known.func, known.takes_context) != (task.func, task.takes_context):
            raise InvalidTask(f"Two different tasks have the path {task.module_path}. Rename one of the functions.")

    def _in_queue(self, task: Task, queue: str) -> Task:
        return replace(task, backend=self._alias, queue_name=queue, priority=0, run_after=None)


def _name_of(task: Task, queue: str) -> str:
    return str(task.module_path) if queue == "default" else f"{task.module_path}@{queue}"


@cache
def _project_tasks() -> list[Task]:
    """Import the modules that usually define tasks, and return the tasks of all modules. Django keeps no list."""
    autodiscover_modules("tasks")
    if urls := getattr(settings, "ROOT_URLCONF", None):
        import_module(urls)
    modules = [module for module in list(sys.modules.values()) if type(module) is ModuleType]
    values = [value for module in modules for value in list(vars(module).values())]
    return [value for value in values if issubclass(type(value), Task)]  # `isinstance` would evaluate lazy objects
