"""One call of a job's function. Whatever that code does, the call gives an Ending, unless its process exits."""

import asyncio
import atexit
import inspect
import os
import sys
import traceback
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable
from contextlib import suppress
from contextvars import copy_context
from functools import cache
from typing import Any, NoReturn

from zkv.client import guards
from zkv.client.tasks.definitions import wraps_coroutine
from zkv.client.tasks.running_job import use_own_decimal_context
from zkv.core.apps.queues.endings import Ending, Way, error_text, require_has_run
from zkv.worker.dropped_coroutines import ON_DROPPED
from zkv.worker.log import log_failure


class Attempt(ABC):
    """The attempt with this `number` of the job that `title` names. `error` is what its code has raised."""

    def __init__(self, function: Callable[..., Any], title: str, number: int, time_limit_s: float | None) -> None:
        self.error: BaseException | None = None
        self.is_revoked = False  # another worker has taken the job, so its cancellation is no failure
        self._function = function
        self._title = title
        self._number = number
        self._time_limit_s = time_limit_s
        self._unawaited: list[str] = []
        self._process = guards.current_process()

    def run(self) -> Ending:
        """Run a plain function, with its own copy of the context variables."""
        context = copy_context()
        context.run(self._set_variables)
        try:
            context.run(self._run)
        except BaseException as error:
            return context.run(self.end, error)
        return self.end(None)

    async def run_async(self) -> Ending:
        """Run a coroutine. The caller gives it a task of its own, and thereby its own context variables."""
        self._set_variables()
        try:
            await self._run_async()
        except BaseException as error:
            return self.end(error)
        return self.end(None)

    def end(self, error: BaseException | None) -> Ending:
        """Return the ending after this error, and log a failure."""
        self._exit_if_forked(error)
        ending = self._ending(error)
        if self.is_revoked or ending.way is Way.POSTPONED or (error is None and not ending.error):
            return ending
        self.error = error
        log_failure(self._title, self._number, ending.error if error is None else error_text(error), error)
        return ending._replace(traceback=_traceback_of(error))

    @property
    @abstractmethod
    def may_have_finished(self) -> bool:
        """Whether it has sent a write that finishes the job, and that was not refused. Another thread reads this."""

    @abstractmethod
    def _run(self) -> None:
        """Prepare the arguments, and `_call` the function."""

    @abstractmethod
    async def _run_async(self) -> None:
        """Prepare the arguments, and `_call_async` the function within `_limited`."""

    @abstractmethod
    def _ending(self, error: BaseException | None) -> Ending:
        """Ask `ending_of` how the job ends."""

    def _set_variables(self) -> None:
        ON_DROPPED.set(self._on_dropped)
        use_own_decimal_context()

    def _call(self, /, *args: Any, **kwargs: Any) -> Any:
        returned = self._function(*args, **kwargs)
        self._exit_if_forked(None)
        if inspect.iscoroutine(returned) and wraps_coroutine(self._function):  # under a decorator that is a plain `def`
            returned = _event_loop(self._process).run(returned, context=copy_context())
        require_has_run(returned)
        return returned

    async def _call_async(self, /, *args: Any, **kwargs: Any) -> Any:
        returned = await self._function(*args, **kwargs)
        self._exit_if_forked(None)
        require_has_run(returned)
        return returned

    async def _limited(self, work: Awaitable[Any]) -> Any:
        if self._time_limit_s is None:
            return await work
        limit = asyncio.timeout(self._time_limit_s)
        try:
            async with limit:
                return await work
        except TimeoutError as error:
            if limit.expired():
                raise time_limit_error(self._time_limit_s) from error
            raise

    def _on_dropped(self, coroutine: Any) -> None:
        if self._must_await(coroutine.cr_code):
            self._unawaited.append(coroutine.__qualname__)

    def _must_await(self, code: Any) -> bool:
        """Whether the job is incomplete without this coroutine: it is the job's function, which a decorator calls."""

        def has_code(function: object) -> bool:
            return getattr(function, "__code__", None) is code

        return has_code(inspect.unwrap(self._function, stop=has_code))

    def _exit_if_forked(self, error: BaseException | None) -> None:
        """A forked child that leaves the job's function must neither end the job nor take others."""
        if self._process.is_forked_child:
            exit_after(error)


def time_limit_error(limit_s: float) -> TimeoutError:
    """The error of an attempt that has run for too long."""
    return TimeoutError(f"the job exceeded its time limit of {limit_s:g} s")


@cache
def _event_loop(_process: guards.Process) -> asyncio.Runner:
    """The jobs of a process share one event loop, because their connections are bound to it."""
    runner = asyncio.Runner(loop_factory=asyncio.new_event_loop)
    atexit.register(runner.get_loop().close)
    return runner


def _traceback_of(error: BaseException | None) -> str:
    if error is not None:
        with suppress(Exception):  # the attributes of an error can be the user's code
            return "".join(traceback.format_exception(error)).encode(errors="backslashreplace").decode()
    return ""


def exit_after(error: BaseException | None) -> NoReturn:
    """End the process with the status that Python gives a program after this error."""
    status = error.code if isinstance(error, SystemExit) else error
    if status is None or isinstance(status, int):
        os._exit((status or 0) & 0xFF)
    with suppress(Exception):
        sys.stderr.write(_traceback_of(error))
    os._exit(1)
