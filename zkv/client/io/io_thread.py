"""The thread that owns the sockets of a synchronous client. It batches the requests of all threads.

Callers append requests to a deque and wake the thread only if it sleeps. It checks the deque again before it sleeps.
"""

import socket
import sys
import threading
import time
from collections import deque
from typing import Any, Final, cast

from zkv.client import guards
from zkv.client.future import ResultFuture, WakeupChain
from zkv.client.io.lanes import Lanes
from zkv.client.io.read_cache import ClientCache
from zkv.client.io.socket_loop import SocketLoop
from zkv.core.client.key_order import KeyOrder, Turn
from zkv.core.client.request import READ, WRITE, KeyRequest, Request
from zkv.core.client.router import CLOSED
from zkv.core.client.shortcut import UNUSUAL, Handover
from zkv.core.client.steps import Awaited, Together
from zkv.errors import StartError, Unavailable
from zkv.net import clock

Submitted = tuple[Request[object], ResultFuture[object], int, int]  # ..., deadline_ms, submitted_ms
_CHAIN_MS: Final = 2  # if the wakeup chain is not empty after this time, this thread continues it
_CLOSE_S: Final = 5.0  # the thread can be blocked by a `__del__` method of the program
_SUBMIT_MAX: Final = 10_000  # requests per turn; then the thread sends them


class IoThread:
    """The thread that sends the requests of a synchronous client and sets their futures, until it is stopped.

    Invariants:

    - Only this thread uses the router and its sockets. Any thread may call `ask` and `stop`.
    - Every submitted request gets an outcome, also if the thread stops or fails.
    - While a read or write is in `_inbox` or `_running`, no lane begins a call, so that none overtakes it.

    `_inbox` has the requests that the router has not got yet, and `_running` the futures of the reads and writes that
    it has, or that `_order` has taken. A call of a pipeline that `_order` holds back returns to `_inbox` in its turn.
    `wakeups` wakes the callers of finished requests.
    """

    def __init__(self, sockets: SocketLoop) -> None:
        """Start the thread for these sockets. Raises StartError, and closes them, if the system cannot start it."""
        self._sockets = sockets
        self.cache = ClientCache(sockets.router.cache)
        self.map_cache = sockets.router.map_cache
        self.wakeups = WakeupChain(self._on_all_woken, self._withdraw)
        self._process = self.wakeups.process
        self._inbox: deque[Submitted] = deque()
        self._running: set[object] = set()  # the futures of submitted reads and writes
        self._order = KeyOrder()
        self.lanes = Lanes(sockets, self._finish, self._inbox, self._running)
        self._is_sleeping = False
        self._stopping = False
        self._ended = False
        self._wake_end, self._sleep_end = socket.socketpair()
        for end in (self._wake_end, self._sleep_end):
            end.setblocking(False)
        sockets.poller.add(self._sleep_end)
        self._thread = threading.Thread(target=self._run, name="zkv-client", daemon=True)
        try:
            self._thread.start()
        except RuntimeError as error:
            self._close()
            raise StartError(f"cannot start the client's thread: {error}") from error

    def ask[T](self, request: Request[T], deadline_ms: int, now_ms: int) -> ResultFuture[T]:
        """Submit a request and return its future. Raises InvalidRequest after `stop`, and Forked in a child.

        If its token is an Awaited, this thread first tries to run it in a lane.
        """
        if self._process.is_forked_child:
            self._process.check()
        if self._stopping:
            raise guards.closed()
        is_write = not isinstance(request, KeyRequest) or request.kind == WRITE
        future: ResultFuture[T] = ResultFuture(self.wakeups, deadline_ms, is_write=is_write)
        if type(awaited := request.token) is Awaited:
            request.token = None
            outcome = self._in_lane(request, awaited, deadline_ms, now_ms, is_write=is_write)
            if type(outcome) is Handover:
                return self._hand_over(outcome)
            if outcome is not UNUSUAL:
                future.set_result(outcome)
                return future
        self._inbox.append((request, future, deadline_ms, now_ms))
        if self._is_sleeping and not self.wakeups:  # otherwise the last thread of the chain wakes the I/O thread
            self._wake_once()
        if self._ended and self._withdraw(future):  # otherwise `_reject_inbox` has ended it
            future.set_result(Unavailable(CLOSED))
        return future

    def _in_lane(
        self, request: Request[Any], awaited: Awaited, deadline_ms: int, now_ms: int, *, is_write: bool
    ) -> object:
        """Return the result or ZkvError, a Handover for one of several reads, or UNUSUAL if nothing was sent."""
        if awaited.outcomes is None:
            awaited.outcomes = {}
            if is_write and self.cache.is_on:  # only the router releases the cached rows together with the write
                return UNUSUAL
            if self.lanes.is_crowded(now_ms):
                return UNUSUAL
            if len(awaited.requests) == 1:
                return self.lanes.call(request, deadline_ms, now_ms)
            if isinstance(outcomes := self.lanes.call(Together(awaited.requests), deadline_ms, now_ms), dict):
                awaited.outcomes = outcomes
        return awaited.outcomes.pop(request, UNUSUAL)

    def _finish(self, call: Handover) -> object:
        """Let the router finish a call that a lane has sent, wait for it, and return its result or ZkvError."""
        future = self._hand_over(call)
        return future.error() or future.result()

    def _hand_over(self, call: Handover) -> ResultFuture[Any]:
        """Submit a call that a lane has sent. So a write can have taken effect even if this thread has ended."""
        deadline_ms = call.request.deadline_ms
        future: ResultFuture[object] = ResultFuture(self.wakeups, deadline_ms, is_write=call.is_write)
        self._inbox.append((call, future, deadline_ms, clock.now_ms()))
        self._wake()
        if self._ended:
            self._reject_inbox()
        return future

    def in_this_process(self) -> "IoThread":
        """Return this object. In a forked child, return a new one with its own thread and connections.

        In a child, it raises InvalidRequest after `stop`.
        """
        if not self._process.is_forked_child:
            return self
        if self._stopping:
            raise guards.closed()
        guards.keep(self)
        return IoThread(self._sockets.reopened())

    def stop(self, *, wait: bool = True) -> None:
        """Stop the thread, so that unfinished calls raise Unavailable. In a forked child, only refuse further calls.

        With `wait`, this waits up to _CLOSE_S for the sockets to close, unless that would block the closing itself.
        """
        self._stopping = True
        if self._process.is_forked_child:
            return
        self.lanes.stop()
        self._wake()
        can_wait = not sys.is_finalizing() and threading.current_thread() is not self._thread
        if wait and can_wait and not self.lanes.is_used_here():
            self._thread.join(_CLOSE_S)

    def _wake_once(self) -> None:
        """Wake the sleeping thread. Clearing the flag spares other callers the system call."""
        try:
            self._is_sleeping = False
            self._wake()
        except BaseException:  # a signal handler has raised, and no other caller would wake the thread
            self._wake()
            raise

    def _wake(self) -> None:
        try:
            self._wake_end.send(b"w")
        except BlockingIOError, OSError:
            return  # the buffer is full, so the thread will wake up; or the socket is closed and the thread has ended

    def _run(self) -> None:
        guards.io_thread_began()
        try:
            self._run_turns()
        finally:
            guards.io_thread_ended()

    def _run_turns(self) -> None:
        try:
            while not self._stopping:
                self._turn()
        finally:
            # Also after an exception: no caller may wait for a thread that has ended.
            self._stopping = True
            self.lanes.stop()
            self._end_all()
            self.lanes.close()
            self._close()

    def _close(self) -> None:
        self._sockets.close()
        self._wake_end.close()
        self._sleep_end.close()

    def _turn(self) -> None:
        sockets = self._sockets
        self._is_sleeping = True
        if self.wakeups:
            ready = sockets.wait(most_ms=_CHAIN_MS)
        else:
            ready = sockets.wait(most_ms=0) if self._inbox else sockets.wait()
        self._is_sleeping = False
        if self._sleep_end in ready:
            self._sleep_end.recv(4_096)
            self._yield_to_callers()
        now = sockets.receive(ready)
        if self._inbox:
            self._submit_inbox()
        sockets.send(now)
        self.lanes.update(now)
        self.wakeups.extended_ms = max(sockets.router.extended_ms, self._order.until_ms)
        finished = sockets.finished()
        if self._order.turns:
            self._inbox.extend(self._order.end(finished, now))
        for token, outcome in finished:
            self._running.discard(token)
            cast(ResultFuture[object], token).set_result(outcome)
        if self.wakeups:
            self.wakeups.wake_next()

    def _submit_inbox(self) -> None:
        inbox, submit, running = self._inbox, self._sockets.submit, self._running
        running.add(None)  # a request is in neither collection for a moment
        for _ in range(min(len(inbox), _SUBMIT_MAX)):
            request, future, deadline_ms, submitted_ms = inbox.popleft()
            may_go = True
            if isinstance(request, KeyRequest) and request.kind <= READ:
                running.add(future)
                if type(turn := request.token) is Turn:
                    request.token = None
                    may_go = self._admit(turn, future, deadline_ms, submitted_ms)
            if may_go:
                submit(request, future, deadline_ms, submitted_ms)
        running.discard(None)

    def _admit(self, turn: Turn, future: object, deadline_ms: int, submitted_ms: int) -> bool:
        if turn.caller.started:
            self._order.adopt(turn.caller, self._running)
        return self._order.admit(turn, future, deadline_ms, submitted_ms)

    def _on_all_woken(self) -> None:
        """All waiting threads are awake. Wake the I/O thread if they have submitted requests since."""
        if self._is_sleeping and self._inbox:
            self._wake_once()

    def _yield_to_callers(self) -> None:
        """Let other threads submit their requests first, so that one message carries them all."""
        count = -1
        while count < len(self._inbox) < _SUBMIT_MAX:
            count = len(self._inbox)
            time.sleep(0)

    def _end_all(self) -> None:
        for token, outcome in self._sockets.router.abandon() + self._order.abandon(CLOSED):
            cast(ResultFuture[object], token).set_result(outcome)
        self._ended = True
        self._reject_inbox()

    def _reject_inbox(self) -> None:
        """End the requests that were submitted while the thread stopped."""
        while True:
            try:
                request, future, _, _ = self._inbox.popleft()
            except IndexError:
                break
            was_sent = isinstance(request, Handover) and request.is_write
            future.set_result(Unavailable(CLOSED, effect="unknown" if was_sent else "none"))
        self.wakeups.wake_all()

    def _withdraw(self, future: ResultFuture[object]) -> bool:
        """Remove a request that was neither submitted nor sent yet. Returns whether it was still there."""
        for submitted in self._inbox.copy():
            if submitted[1] is future and not isinstance(submitted[0], Handover):
                if future in self._running:  # it was held, and later calls of its pipeline can wait for it
                    return False
                try:
                    self._inbox.remove(submitted)
                except ValueError:
                    return False
                return True
        return False
