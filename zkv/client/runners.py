"""Runs operations that need several requests (`Steps`): `run` blocks, `run_async` is for asyncio.

They refuse no write in the function of a transaction: see `transactions.plain_writes`.
asyncio is imported at its first use, so that the synchronous client does not load it.
"""

import time
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import AbstractContextManager, nullcontext, suppress
from typing import TYPE_CHECKING, Any, Final, Protocol, cast

from zkv.client import guards
from zkv.client.future import ResultFuture
from zkv.client.own_writes import RUNS, own_writes
from zkv.core.client.durations import Duration
from zkv.core.client.loop_shortcuts import mark_reads
from zkv.core.client.request import Request
from zkv.core.client.steps import Pause, Steps, TimeLimited, Together, Unawaited, mark_awaited
from zkv.errors import ZkvError

if TYPE_CHECKING:
    import asyncio

_FINISH_S: Final = 1.0  # a cancelled caller waits this long for the end of its operation
_RUNNING: Final["set[asyncio.Task[Any]]"] = set()  # an event loop refers to its tasks only weakly
_NO_MUTEX: Final = nullcontext()


class Ask(Protocol):
    """The signature of `Client.ask`."""

    def __call__[T](self, request: Request[T], *, timeout_s: Duration | None = None) -> ResultFuture[T]: ...


class AsyncAsk(Protocol):
    """The signature of `AsyncClient.ask`."""

    def __call__[T](self, request: Request[T], *, timeout_s: Duration | None = None) -> Awaitable[T]: ...


def run[T](
    ask: Ask, steps: Steps[T], timeout_s: Duration | None = None, mutex: AbstractContextManager[object] = _NO_MUTEX
) -> T:
    """Send each request that `steps` yields, wait for its outcome, and return the operation's result.

    `timeout_s` applies to each step. `mutex` is held while the generator runs, but not while a request is awaited.
    """
    if RUNS.get():
        ask = own_writes(ask)
    resume: Callable[[Any], Request[Any]] = steps.send
    answer: Any = None
    try:
        while True:
            with mutex:
                step = resume(answer)
            try:
                resume, answer = steps.send, _answer(ask, step, timeout_s)
            except ZkvError as error:
                resume, answer = steps.throw, error
    except StopIteration as end:
        return cast(T, end.value)
    finally:
        with mutex:
            steps.close()


async def run_async[T](ask: AsyncAsk, steps: Steps[T], timeout_s: Duration | None = None) -> T:
    """Send each request that `steps` yields, await its outcome, and return the operation's result.

    `timeout_s` applies to each step. A cancellation ends the operation.
    """
    if RUNS.get():
        ask = own_writes(ask)
    resume: Callable[[Any], Request[Any]] = steps.send
    answer: Any = None
    try:
        while True:
            step = resume(answer)
            try:
                resume, answer = steps.send, await submit(ask, step, timeout_s)
            except ZkvError as error:
                resume, answer = steps.throw, error
    except StopIteration as end:
        return cast(T, end.value)
    finally:
        steps.close()


async def run_to_end[T](
    ask: AsyncAsk,
    steps: Steps[T],
    timeout_s: Duration | None = None,
    undo: "Callable[[asyncio.Task[T]], Coroutine[Any, Any, None]] | None" = None,
) -> T:
    """Run an operation in a task of its own, so that it goes on if the caller is cancelled.

    After a cancellation, `undo` is called with that task. The cancelled caller waits up to a second for the end.
    """
    import asyncio

    task = start(run_async(ask, steps, timeout_s))
    try:
        return await asyncio.shield(task)
    except asyncio.CancelledError:
        await asyncio.wait({task if undo is None else start(undo(task))}, timeout=_FINISH_S)
        raise


def start[T](work: Coroutine[Any, Any, T]) -> "asyncio.Task[T]":
    """Start a task that may outlast its caller. Its error is not logged."""
    import asyncio

    task = asyncio.create_task(work)
    _RUNNING.add(task)
    task.add_done_callback(_RUNNING.discard)
    task.add_done_callback(retrieve_exception)
    return task


def retrieve_exception(future: "asyncio.Future[Any]") -> None:
    """A callback that keeps asyncio from logging the error of an unused result."""
    if not future.cancelled():
        future.exception()


def submit(ask: AsyncAsk, step: Request[Any], timeout_s: Duration | None = None) -> Awaitable[Any]:
    """Begin one step with an asyncio client, and return an awaitable of its outcome.

    A `Together` gives a list of results or errors, a `TimeLimited` uses its own timeout, and a `Pause` only sleeps.
    """
    if type(step) is TimeLimited:
        result = submit(ask, step.request, step.timeout_s)
        return result if step.if_cancelled is None else _or_if_cancelled(ask, result, step.if_cancelled)
    if type(step) is not Together and type(step) is not Pause and type(step) is not Unawaited:
        return ask(step, timeout_s=timeout_s)
    import asyncio

    if isinstance(step, Unawaited):
        return _send_unawaited(ask, step.request)
    if isinstance(step, Pause):
        return asyncio.sleep(step.pause_s)
    mark_reads(step.requests)
    return asyncio.gather(*[ask(one, timeout_s=timeout_s) for one in step.requests], return_exceptions=True)


async def _or_if_cancelled[T](ask: AsyncAsk, result: Awaitable[T], request: Request[Any]) -> T:
    import asyncio

    try:
        return await result
    except asyncio.CancelledError:
        await _send_unawaited(ask, request)
        raise


async def _send_unawaited(ask: AsyncAsk, request: Request[Any]) -> None:
    import asyncio

    with suppress(ZkvError):
        asyncio.ensure_future(ask(request)).add_done_callback(retrieve_exception)


def _answer(ask: Ask, step: Request[Any], timeout_s: Duration | None) -> Any:
    guards.check_may_wait()
    if isinstance(step, TimeLimited):
        timeout_s, step = step.timeout_s, step.request
    if isinstance(step, Together):
        mark_awaited(step.requests)
        futures = [ask(one, timeout_s=timeout_s) for one in step.requests]
        return [future.error() or future.result() for future in futures]
    if isinstance(step, Pause):
        return time.sleep(step.pause_s)
    if type(step) is Unawaited:
        with suppress(ZkvError):
            ask(step.request)
        return None
    mark_awaited((step,))
    return ask(step, timeout_s=timeout_s).result()
