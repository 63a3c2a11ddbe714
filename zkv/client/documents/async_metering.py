"""Runs document operations on an event loop in time slices, so that no computation holds the loop.

The code between two requests of an operation runs in a greenlet. When the meter finds that its time slice is used up,
the greenlet switches back to the loop. Paused computations continue one at a time, with several passes of the loop
between them. So other clients wait no longer when many computations are paused. Only `run_long` and `run_in` use
threads. The simulator runs this code unchanged.

Operations reuse greenlets. So each step gives its greenlet the context variables of its own operation.
"""

import asyncio
import threading
from collections.abc import Awaitable, Callable
from concurrent.futures import Executor
from contextlib import suppress
from contextvars import copy_context
from typing import Any, Final
from weakref import WeakKeyDictionary

from greenlet import getcurrent, greenlet

from zkv.core.client.request import Request
from zkv.documents import limits
from zkv.documents.errors import LIMITS_OF_PYTHON, refusal_for
from zkv.documents.meter import CURRENT, Meter, NotBrief
from zkv.documents.store.layout.requests import UNTIL_WOKEN, Steps
from zkv.errors import Unavailable, ZkvError
from zkv.net import machine

_LOOP_PASSES: Final = 4  # between two slices; a request of another client needs several
_CHECK_S: Final = 0.05  # between two checks of an operation that waits for a thread
# This is the time for which a cancelled operation waits for a reply that other callers need. After this wait, the other
# callers whose writes are not retryable get an error with the effect `unknown`.
_FINISH_S: Final = 1.0


async def run_metered[T](
    steps: Steps[T],
    ask: Callable[[Request[Any]], Awaitable[Any]],
    check: Callable[[], object] = bool,
    before_request: Callable[[Request[Any]], None] | None = None,
    *,
    has_time_limit: bool = False,
) -> T:
    """Run an operation in time slices, between which other tasks run, and return its result.

    `ask` answers its requests. `check` is called between slices, and raises ZkvError if the operation must end.
    `before_request` gets each request and pause of the operation.
    """
    meter = _LoopMeter(steps, check)
    meter.has_time_limit = has_time_limit
    try:
        while True:
            if meter.slices or not meter.run_slice():
                await meter.run_in_slices()
            if meter.request is None:
                result: T = meter.value
                return result
            if before_request is not None:
                before_request(meter.request)
            try:
                answer = meter.until_woken() if meter.request is UNTIL_WOKEN else ask(meter.request)
                meter.value = await (meter.await_for_others(answer) if meter.writes_for_others else answer)
            except ZkvError as error:
                meter.error = error
    except ZkvError as error:
        raise error.with_traceback(None) from error.__cause__  # its frames can have large values
    except LIMITS_OF_PYTHON as error:
        raise refusal_for(error) from None
    except BaseException:  # a cancelled task keeps this frame, and other updates can wait for the operation
        steps.close()
        raise


class _LoopMeter(Meter):
    """Runs the steps of one operation in a greenlet, and pauses a step when its time slice is used up.

    A step is the code between two requests. It gets `value` or `error` as the result of the last request. When the step
    has ended, `request` is the next request. If that is None, `value` is the result of the operation.
    """

    value: Any = None
    error: BaseException | None = None
    request: Request[Any] | None = None
    slices = 0  # how many time slices have ended with a pause
    _worker: greenlet | None = None  # while it is paused
    _long: "asyncio.Future[Any] | None" = None  # the call in a thread for which it is paused
    _woken: "asyncio.Future[None] | None" = None

    def __init__(self, steps: Steps[Any], check: Callable[[], object]) -> None:
        self._steps = steps
        self._check = check
        self._variables = copy_context()
        self.clock = machine.monotonic_s

    def run_slice(self) -> bool:
        """Run the current step for one time slice. Returns True if the step has ended, and False if it is paused.

        An error of the step is raised here.
        """
        idle = _IDLE.workers
        worker, self._worker = self._worker, None
        if worker is None:
            worker = idle.pop() if idle else _new_worker()
            worker.gr_context = self._variables
        if worker.parent is not getcurrent():
            worker.parent = getcurrent()
        self.steps, self.end_s = limits.SLICE_STEPS, self.clock() + limits.SLICE_S
        worker.switch(self)
        if self._worker is not None:
            self.slices += 1
            return False
        worker.gr_context = None
        if not idle:
            idle.append(worker)
        if self.error is not None:
            raise self._take_error()
        return True

    async def run_in_slices(self) -> None:
        """Run the current step to its end, and wait for the scheduler's permission before each time slice."""
        scheduler = _scheduler()
        while True:
            try:
                while self._long is not None and not self._long.done():
                    self._check()
                    await asyncio.wait([self._long], timeout=_CHECK_S)
                await scheduler.wait(self.slices)
                if self._worker is not None:
                    self._check()
            except ZkvError as error:
                self.error = error  # `pause` raises it, so the operation cleans up as after a failed request
            except BaseException as error:  # a cancellation
                if self._worker is not None:
                    self.error = error
                    self.run_slice()
                raise
            if self.run_slice():
                return

    def step(self) -> None:
        """In the greenlet: run the operation up to its next request."""
        token = CURRENT.set(self)
        try:
            self.request = self._steps.send(self.value) if self.error is None else self._steps.throw(self._take_error())
        except StopIteration as end:
            self.request, self.value = None, end.value
        except ZkvError as error:  # any other ends the greenlet, and `switch` raises it
            self.error = error
        finally:
            CURRENT.reset(token)

    def pause(self) -> None:
        """In the greenlet: switch to the event loop until the next time slice begins.

        Raises the error or cancellation that has ended the operation meanwhile. Raises NotBrief, without a pause, if
        the operation must be brief.
        """
        if self.is_brief:
            raise NotBrief
        self._worker = getcurrent()
        getcurrent().parent.switch()
        if self.error is not None:
            raise self._take_error()

    async def await_for_others[T](self, answer: Awaitable[T]) -> T:
        """Await an answer. A cancelled operation still gets it within _FINISH_S, but sends no further request."""
        future = asyncio.ensure_future(answer)
        try:
            return await asyncio.shield(future)
        except asyncio.CancelledError:
            with suppress(ZkvError, TimeoutError):
                self.value = await asyncio.wait_for(future, _FINISH_S)
                while self.writes_for_others:
                    await self.run_in_slices()
                    self.error = Unavailable("the call was cancelled", effect="none")
            raise

    async def until_woken(self) -> None:
        """Wait for `wake`, or for the time of UNTIL_WOKEN. Raises ZkvError if the operation must end."""
        self._check()
        loop = asyncio.get_running_loop()
        self._woken = loop.create_future()
        timer = loop.call_later(UNTIL_WOKEN.pause_s, self.wake)
        try:
            await self._woken
        finally:
            timer.cancel()

    def wake(self) -> None:
        """End `until_woken`, if the operation waits there."""
        if self._woken is not None and not self._woken.done():
            self._woken.set_result(None)

    def must_end(self) -> bool:
        """Whether the operation must end, because its `check` raises an error."""
        try:
            self._check()
        except ZkvError:
            return True
        return False

    def run_long[T](self, function: Callable[[], T]) -> T:
        """Call the function in a thread, pause the operation's greenlet meanwhile, and return the result.

        Raises NotBrief instead if the operation must be brief.
        """
        if self.is_brief:
            raise NotBrief
        return self._result_of(asyncio.ensure_future(_scheduler().in_thread(function)))

    def run_in[T](self, executor: Executor, function: Callable[[], T]) -> T:
        """Call the function in the executor, pause the operation's greenlet meanwhile, and return the result.

        Raises NotBrief instead if the operation must be brief.
        """
        if self.is_brief:
            raise NotBrief
        return self._result_of(asyncio.get_running_loop().run_in_executor(executor, function))

    def _result_of[T](self, call: "asyncio.Future[T]") -> T:
        self._long = call
        try:
            self.pause()
            return call.result()
        finally:
            self._long = None
            call.cancel()

    def _take_error(self) -> BaseException:
        error, self.error = self.error, None
        assert error is not None
        return error


def _work() -> None:
    while True:
        getcurrent().parent.switch().step()


def _new_worker() -> greenlet:
    worker = greenlet(_work)
    worker.switch()
    return worker


class _SliceScheduler:
    """Decides which paused computation of an event loop gets the next time slice.

    Every second slice goes to the computation that has had the fewest, so that a short one ends soon even beside
    endless ones. The other slices go to the computation that has waited longest.
    """

    def __init__(self) -> None:
        self._waiting: dict[asyncio.Future[None], int] = {}
        self._is_scheduled = False
        self._is_for_shortest = False
        self._thread_call: asyncio.Future[Any] | None = None

    async def in_thread[T](self, function: Callable[[], T]) -> T:
        """Call the function in a thread, after the previous call has ended, even if its caller was cancelled.

        Only one such thread runs at a time, because each competes with the event loop for the GIL.
        """
        while self._thread_call is not None and not self._thread_call.done():
            await asyncio.wait([self._thread_call])
        self._thread_call = call = asyncio.get_running_loop().run_in_executor(None, function)
        try:
            return await asyncio.shield(call)
        finally:
            call.add_done_callback(self._forget)

    def _forget(self, call: "asyncio.Future[Any]") -> None:
        if self._thread_call is call:
            self._thread_call = None

    async def wait(self, slices: int) -> None:
        """Return when the caller may run one slice. `slices`: how many it has had."""
        loop = asyncio.get_running_loop()
        permit = loop.create_future()
        self._waiting[permit] = slices
        if not self._is_scheduled:
            self._is_scheduled = True
            loop.call_soon(self._give, loop, _LOOP_PASSES)
        try:
            await permit
        finally:
            self._waiting.pop(permit, None)

    def _give(self, loop: asyncio.AbstractEventLoop, delay: int) -> None:
        if not self._waiting:
            self._is_scheduled = False
            return
        if not delay:
            self._is_for_shortest = not self._is_for_shortest
            waiting = self._waiting
            permit = min(waiting, key=waiting.__getitem__) if self._is_for_shortest else next(iter(waiting))
            del waiting[permit]
            if not permit.done():
                permit.set_result(None)
        loop.call_soon(self._give, loop, delay - 1 if delay else _LOOP_PASSES)


def _scheduler() -> _SliceScheduler:
    return _SCHEDULERS.setdefault(asyncio.get_running_loop(), _SliceScheduler())


class _Idle(threading.local):
    """Keeps an unused greenlet for each thread, because starting one costs far more than a switch."""

    def __init__(self) -> None:
        self.workers: list[greenlet] = []


_IDLE: Final = _Idle()
_SCHEDULERS: Final[WeakKeyDictionary[asyncio.AbstractEventLoop, _SliceScheduler]] = WeakKeyDictionary()
