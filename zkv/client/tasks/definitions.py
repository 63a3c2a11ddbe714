"""What an app knows about its tasks. The blocking and the asyncio form of the app share it."""

import inspect
from collections.abc import Callable, Collection, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from contextvars import Context, copy_context
from functools import cached_property
from math import inf
from typing import Any, TypeAlias, TypedDict
from weakref import WeakSet

from zkv.client.aio import AsyncClient
from zkv.client.app_connections import AppConnection, AsyncAppConnection
from zkv.client.client import Client
from zkv.client.queues.blocking import surroundings
from zkv.client.redefinitions import is_defined_again
from zkv.client.tasks.keys import key_of, require_fitting_key
from zkv.client.tasks.running_job import RunningJob, use_own_decimal_context
from zkv.client.tasks.signature import Call, TaskSignature
from zkv.client.tenants.context import current_tenant
from zkv.client.transactions.aio import AsyncTransaction
from zkv.client.transactions.blocking import Transaction
from zkv.core.apps.tasks.jobs import TaskJobs
from zkv.core.apps.tasks.options import TaskOptions, Unique, task_options
from zkv.core.apps.tenants.tenant import Tenant
from zkv.core.client.codecs.dropped_fields import names_to_drop
from zkv.core.client.durations import Duration, optional_seconds
from zkv.errors import InvalidRequest

Hook: TypeAlias = Callable[[RunningJob], Iterator[None] | AbstractContextManager[Any]]


class TaskArguments(TypedDict, total=False):
    """The options of `app.task`."""

    name: str
    queue: str
    max_attempts: int
    backoff_s: Duration
    final: type[BaseException] | tuple[type[BaseException], ...]
    time_limit_s: Duration | None
    result_ttl_s: Duration
    key: Callable[..., object] | None
    concurrency: int | None
    rate: str | None
    cron: str | None
    timezone: str
    skip_if_unfinished: bool
    may_drop: Collection[str]
    per_tenant: bool
    unique: Unique | None


_apps: "WeakSet[AppTasks]" = WeakSet()


def note_end_of_imports() -> None:
    """Give the present context variables to the jobs that tests run for the existing apps."""
    for app in list(_apps):
        app._note_variables()


class AppTasks:
    """The tasks and hooks of the app `name`.

    The app was made with `client`. `blocking` and `aio` return the connections of its two forms.
    `variables` are the context variables of jobs in a test: those at the last declaration or `note_end_of_imports`.
    """

    def __init__(
        self,
        name: str,
        client: Client | AsyncClient,
        blocking: Callable[[], AppConnection],
        aio: Callable[[], AsyncAppConnection],
    ) -> None:
        self.name = name
        self.client = client
        self.blocking = blocking
        self.aio = aio
        self.by_name: dict[str, TaskDefinition] = {}
        self.hooks: list[Callable[[RunningJob], Any]] = []
        self.variables = Context()
        _apps.add(self)

    def add(self, function: Callable[..., Any], arguments: TaskArguments) -> "TaskDefinition":
        """Register a task, or replace one that a notebook's cell defines again. Raises InvalidRequest."""
        task = TaskDefinition(self, function, arguments)
        known = self.by_name.get(task.name)
        if known is not None and not is_defined_again(known.function, function):
            raise InvalidRequest(f"app {self.name} has a task {task.name} already", advice="give one of them a `name`")
        self.by_name[task.name] = task
        self._note_variables()
        return task

    def add_hook(self, hook: Callable[[RunningJob], Any]) -> None:
        """Register a hook. Raises InvalidRequest."""
        if not callable(hook) or wraps_coroutine(hook) or inspect.isasyncgenfunction(inspect.unwrap(hook)):
            raise InvalidRequest(f"{hook!r} cannot be an around_job hook", advice="use a plain `def` with one `yield`")
        self.hooks.append(contextmanager(hook) if inspect.isgeneratorfunction(hook) else hook)
        self._note_variables()

    def _note_variables(self) -> None:
        self.variables = copy_context()
        self.variables.run(use_own_decimal_context)

    def task_of(self, job_id: str) -> "TaskDefinition":
        """Return the task that a job's id names. Raises InvalidRequest if there is none."""
        for task in self.by_name.values():
            if task.options.has_job(job_id):
                return task
        advice = "import the module of its task; for an id that was given to `using`, call `task.job`"
        raise InvalidRequest(f"{job_id!r} is not the id of a job of any task of app {self.name}", advice=advice)


class TaskDefinition:
    """A function with its checked options. Raises InvalidRequest."""

    def __init__(self, app: AppTasks, function: Callable[..., Any], arguments: TaskArguments) -> None:
        if not callable(function):
            raise InvalidRequest(f"@app.task needs a function, not {function!r}", advice="give options by keyword")
        given: dict[str, Any] = dict(arguments)
        if unknown := given.keys() - TaskArguments.__optional_keys__:
            advice = f"the options are {', '.join(TaskArguments.__annotations__)}"
            raise InvalidRequest(f"a task has no option {min(unknown)}", advice=advice)
        self.app = app
        self.function = function
        self.name: str = given.pop("name", getattr(function, "__name__", ""))
        require_no_generator(self.name, function)
        self.final = _error_classes(given.pop("final", ()))
        self.time_limit_s = optional_seconds(given.pop("time_limit_s", None), "time_limit_s")
        if self.time_limit_s is not None and not 0 < self.time_limit_s < inf:
            raise InvalidRequest(f"time_limit_s must be above 0 and finite, not {self.time_limit_s}")
        self._key = given.pop("key", None)
        if self._key is not None and not callable(self._key):
            raise InvalidRequest(f"key must be a function of the task's arguments, not {self._key!r}")
        self._may_drop = names_to_drop(given.pop("may_drop", ()))
        self._has_schedule = given.get("cron") is not None
        self.options = task_options(self.name, has_key=self._key is not None, **given)
        self.jobs = TaskJobs(app.name, self.options, surroundings())
        with suppress(NameError, AttributeError):  # the module can define a type after the task
            self.signature = self._read_signature()

    @cached_property
    def signature(self) -> TaskSignature:
        """The parameters and the result. Raises InvalidRequest."""
        try:
            return self._read_signature()
        except (NameError, AttributeError) as error:
            what = f"an annotation of task {self.name} cannot be evaluated: {error}"
            raise InvalidRequest(what, advice="import its type outside of `if TYPE_CHECKING`") from error

    def tenant(self) -> Tenant | None:
        """Return the caller's tenant, or None for a shared task. Raises InvalidRequest."""
        return current_tenant(self.app.name, f"task {self.name}") if self.options.per_tenant else None

    def require_meaning_of_id(self) -> None:
        """Raise InvalidRequest unless the task says what a chosen id means. A result implies "once"."""
        if self.options.unique is None and not self.signature.has_result:
            what = f"task {self.name} has no result, so it must say what a job's id means"
            advice = (
                'declare it with `unique="once"` to run each id once within result_ttl_s, as for a webhook, or with '
                '`unique="waiting"` to keep one job waiting and run again after each later change'
            )
            raise InvalidRequest(what, advice=advice)

    def worker_options(self) -> TaskOptions:
        """Return the options with the keys that a worker computes. They need the signature, and so the whole module."""
        if self._key is None:
            return self.options
        tick_key = self.key_of(Call((), {}, {})) if self._has_schedule else ""
        return self.options._replace(tick_key=tick_key, key_in=self._key_in)

    def _key_in(self, data: bytes) -> str:
        with suppress(Exception):  # the user's code can refuse the arguments of another release
            return self.key_of(self.signature.decode(data, checks_fields=False))
        return ""

    def key_of(self, call: Call) -> str:
        """Return the key whose limits apply to a call."""
        return "" if self._key is None else key_of(self.name, self._key, self.signature.with_defaults(call))

    def check(self) -> None:
        """Raise InvalidRequest if the declaration shows that each `enqueue`, or the start of a worker, would fail.

        The module must be imported completely. `key` runs only for a schedule, as it does in a worker.
        """
        signature = self.signature
        if self._key is not None:
            require_fitting_key(self.name, self._key, signature)
        try:
            self.worker_options()
        except Exception as error:  # `key` is the user's code
            what = f"task {self.name} has no key for its schedule: {error!r}"
            raise InvalidRequest(what, advice="let `key` return one for the defaults of the parameters") from error

    def _read_signature(self) -> TaskSignature:
        signature = TaskSignature(self.name, self.function, self._may_drop)
        kind = AsyncTransaction if wraps_coroutine(self.function) else Transaction
        if signature.transaction not in (None, kind):
            what = f"task {self.name} takes the wrong kind of transaction"
            raise InvalidRequest(what, advice=f"annotate it as zkv.{kind.__name__}")
        if self._has_schedule and signature.required:
            what = f"task {self.name} requires the argument {signature.required[0]}, but cron passes none"
            raise InvalidRequest(what, advice="give the parameter a default")
        return signature


def require_no_generator(name: str, function: Callable[..., Any]) -> None:
    """Raise InvalidRequest if the function of a job is a generator."""
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        raise InvalidRequest(f"{name} is a generator, so a call would not run it", advice="remove its `yield`")


def wraps_coroutine(function: Callable[..., Any]) -> bool:
    """Whether this is an `async def`, or a decorated one."""
    return inspect.iscoroutinefunction(inspect.unwrap(function, stop=inspect.iscoroutinefunction))


def _error_classes(given: Any) -> tuple[type[BaseException], ...]:
    classes = given if isinstance(given, tuple) else (given,)
    if not all(isinstance(one, type) and issubclass(one, BaseException) for one in classes):
        raise InvalidRequest(f"final must be a class of exceptions or a tuple of them, not {given!r}")
    return classes
