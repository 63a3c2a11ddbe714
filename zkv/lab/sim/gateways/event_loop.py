"""An event loop of asyncio on simulated time. Its process decides when it runs."""

import asyncio
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Any, cast

from zkv.lab.sim.environment.world import SECOND, InvariantViolation, World
from zkv.net import machine

_CALLBACKS_MAX = 100_000  # in one turn
_ENDING_ROUNDS = 20
_FUTURES_PRUNED = 1_000


class SimulatedLoop:
    """An asyncio event loop whose timers are events of the simulated world.

    `wake` asks the process to call `run_ready`. `failed` receives the exceptions that no caller handles.

    Methods without a docstring are those of AbstractEventLoop, as far as tasks, futures and timeouts use them.
    """

    def __init__(
        self, world: World, own: machine.Machine, wake: Callable[[], None], failed: Callable[[dict[str, Any]], None]
    ) -> None:
        self._world = world
        self._machine = own
        self._wake = wake
        self._failed = failed
        self._ready: deque[asyncio.Handle] = deque()
        self._futures: list[asyncio.Future[Any]] = []  # with the tasks, in the order of their creation
        self._prune_at = _FUTURES_PRUNED
        self._as_loop = cast(asyncio.AbstractEventLoop, self)
        self._is_running = False
        self.is_ended = False

    def run_ready(self) -> None:
        """Run callbacks until none is ready, in no simulated time. Raises InvariantViolation if they never end."""
        if not self._ready:
            return
        outer, before = asyncio._get_running_loop(), machine.replaced(self._machine)
        outer_task = outer and asyncio.current_task()  # a thread has one current task for all its loops
        if outer_task:
            asyncio._leave_task(outer_task.get_loop(), outer_task)
        asyncio._set_running_loop(self._as_loop)
        self._is_running = True
        try:
            for _ in range(_CALLBACKS_MAX):
                if not self._ready:
                    return
                if not (handle := self._ready.popleft()).cancelled():
                    handle._run()
            raise InvariantViolation("an event loop runs callbacks for ever, without waiting")
        finally:
            self._is_running = False
            asyncio._set_running_loop(outer)
            if outer_task:
                asyncio._enter_task(outer_task.get_loop(), outer_task)
            machine.replaced(before)

    def end(self) -> None:
        """Cancel all tasks and futures now, and run their cleanup. The loop then sets no more timers.

        Otherwise the garbage collector would run their `finally` blocks, at any later time.
        """
        self.is_ended = True
        for _ in range(_ENDING_ROUNDS):
            self.forget_finished()
            for future in self._futures:
                self.call_soon(future.cancel)
            self.run_ready()

    def forget_finished(self) -> None:
        """Release the finished tasks. A task whose exception was never retrieved reports it at that moment."""
        self._futures = [future for future in self._futures if not future.done()]
        self._prune_at = 2 * len(self._futures) + _FUTURES_PRUNED

    def time(self) -> float:
        return self._world.now_us / SECOND

    def call_soon(self, callback: Any, *args: Any, context: Any = None) -> asyncio.Handle:
        handle = asyncio.Handle(callback, args, self._as_loop, context)
        self._make_ready(handle)
        return handle

    def call_later(self, delay: float, callback: Any, *args: Any, context: Any = None) -> asyncio.TimerHandle:
        return self.call_at(self.time() + delay, callback, *args, context=context)

    def call_at(self, when: float, callback: Any, *args: Any, context: Any = None) -> asyncio.TimerHandle:
        handle = asyncio.TimerHandle(when, callback, args, self._as_loop, context)
        if when < float("inf") and not self.is_ended:
            self._world.at(max(int(when * SECOND), self._world.now_us) + 1, partial(self._make_ready, handle))
        return handle

    def _make_ready(self, handle: asyncio.Handle) -> None:
        if not handle.cancelled():
            self._ready.append(handle)
            if not self._is_running and not self.is_ended:
                self._wake()

    def _timer_handle_cancelled(self, handle: asyncio.TimerHandle) -> None:
        """Do nothing. The event of a cancelled timer stays in the world's queue, and has no effect."""

    def create_future(self) -> "asyncio.Future[Any]":
        future: asyncio.Future[Any] = asyncio.Future(loop=self._as_loop)
        self._keep(future)
        return future

    def create_task(self, coro: Any, **options: Any) -> "asyncio.Task[Any]":
        task: asyncio.Task[Any] = asyncio.Task(coro, loop=self._as_loop, **options)
        self._keep(task)
        return task

    def _keep(self, future: "asyncio.Future[Any]") -> None:
        self._futures.append(future)
        if len(self._futures) > self._prune_at and not self.is_ended:
            self.forget_finished()

    def run_in_executor(self, executor: object, func: Any, *args: Any) -> "asyncio.Future[Any]":
        """Call the function a millisecond later, in this thread."""

        async def call() -> Any:
            await asyncio.sleep(0.001)
            return func(*args)

        return self.create_task(call())

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        if not self.is_ended:
            self._failed(context)

    def get_debug(self) -> bool:
        return False

    def is_closed(self) -> bool:
        return False

    def is_running(self) -> bool:
        return self._is_running
