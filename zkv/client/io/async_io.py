"""Runs the sockets of an asyncio client in its event loop, as `IoThread` does in a thread.

The event loop watches one file descriptor for all sockets. That descriptor signals only after all earlier messages were
read (see `Poller`), so each turn ends with another check for messages.

Requests wait in an inbox until the next send, so a `__del__` method or signal handler may submit one at any point. When
results have arrived, the next send waits until the tasks that these results resume have run. The new requests of those
tasks then leave together.

A single request takes a shortcut (`LoopShortcuts`): it skips the inbox and the router, and leaves at once. The reads
of one step meet in the inbox, and skip the router if nothing else has happened by the next send.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Any, Final

from zkv.client import guards
from zkv.client.io.held_calls import HeldCalls
from zkv.client.io.read_cache import ClientCache
from zkv.client.io.socket_loop import SocketLoop
from zkv.core.client.loop_shortcuts import CALLS_MAX, WITH_OTHERS, Submitted
from zkv.core.client.request import KeyRequest, LongBatch, Request
from zkv.core.client.results import Finished
from zkv.core.client.shortcut import CALL_TYPES
from zkv.errors import Forked, ZkvError
from zkv.net.clock import now_ms

_TIMER_S_MAX: Final = 3_600.0
_HITS_PER_YIELD: Final = 64
Done = Callable[[object], None]  # gets the result or the ZkvError
Call = Callable[[KeyRequest[Any], int, Done], None]  # see `AsyncIo.call`


class AsyncIo:
    """Sends the requests of one asyncio client and returns their results, until `close`.

    Invariants:

    - While the event loop runs, only its thread uses the sockets and the router.
    - While `_is_working` is set, a new request goes to the inbox and does not touch the sockets.
    - The router adopts all open shortcut calls before it receives or sends.
    - This object does not refer to the client, so the client can be garbage-collected.

    `_inbox` has the requests that the router has not got yet. `_timer` wakes the router at its next deadline, and
    `_shortcut_timer` hands over shortcut calls that got no quick reply.
    """

    def __init__(self, sockets: SocketLoop) -> None:
        self._sockets = sockets
        self.cache = ClientCache(sockets.router.cache)
        self.map_cache = sockets.router.map_cache
        self.seen = sockets.router.seen
        self.shard_starts = sockets.router.shard_starts
        self._loop = asyncio.get_running_loop()
        self.held = HeldCalls(self._loop, self._start, now_ms)
        self._process = guards.current_process()
        self._inbox: deque[Submitted] = deque()
        self._sending: asyncio.Handle | None = None  # the scheduled call of `_send` or `_send_reads`
        self._router_must_send = False  # it has received, and relies on the scheduled call
        self._timer: asyncio.TimerHandle | None = None
        self._timer_due_s = 0.0  # `TimerHandle.when` is missing in uvloop
        self._shortcuts = sockets.shortcuts
        self._shortcut_timer: asyncio.TimerHandle | None = None
        self._is_working = False  # on the sockets or the router; a request of a signal handler or callback must wait
        self._is_closed = False
        self._is_unreferenced = False
        self._hits = 0
        self._release = guards.WeakTarget(self.release)
        self._loop.add_reader(sockets.poller.fileno(), self._read)
        self._sending = self._loop.call_soon(self._send)

    def check_caller(self) -> None:
        """Raise InvalidRequest if the client cannot be used here (see `guards`)."""
        if self._process.is_forked_child:
            self._process.check()
        if self._is_closed:
            raise guards.closed()
        running = asyncio._get_running_loop()
        if running is not self._loop and (running is not None or self._loop.is_running() or self._loop.is_closed()):
            raise guards.other_loop()

    def yields_after_hit(self) -> bool:
        """Count a cache hit, and return whether the caller must now let the event loop run.

        Without this, a task that only has hits would keep the client from confirming invalidations. Raises
        InvalidRequest as `check_caller` does.
        """
        self.check_caller()
        self._hits += 1
        return not self._hits % _HITS_PER_YIELD

    def ask[T](self, request: Request[T], deadline_ms: int, now: int) -> "asyncio.Future[T]":
        """Submit a request and return its future. Raises InvalidRequest as `check_caller` does."""
        self.check_caller()
        future: asyncio.Future[T] = asyncio.Future(loop=self._loop)  # faster than `create_future`
        self.held.submit(request, future, deadline_ms, now, 1)  # a task can have further requests in this iteration
        return future

    def call(self, request: KeyRequest[Any], timeout_ms: int, done: Done) -> None:
        """Submit a request with a callback in place of a future. `done` is called later, and must not raise."""
        if self._is_closed:
            raise guards.closed()
        now = now_ms()
        self._start(request, done, now + timeout_ms, now, CALLS_MAX)

    def _start(self, request: Request[object], token: object, deadline_ms: int, now: int, open_max: int) -> None:
        if self._sending is None and not self._is_working and isinstance(request, CALL_TYPES):
            if request.token is WITH_OTHERS:
                self._inbox.append((request, token, deadline_ms, now))
                self._sending = self._loop.call_soon(self._send_reads)
                return
            self._is_working = True
            try:
                is_sent = self._sockets.send_shortcut(request, token, deadline_ms, now, open_max)
                if is_sent and self._sockets.poller.recheck():
                    self._loop.call_soon(self._read)
            finally:
                self._is_working = False
                if self._shortcut_timer is None and self._shortcuts.open:
                    self._set_shortcut_timer(now)
            if is_sent:
                return
        if type(request) is LongBatch and isinstance(token, asyncio.Future):
            token.add_done_callback(request.stop)
        self._inbox.append((request, token, deadline_ms, now))
        if self._sending is None:
            self._sending = self._loop.call_soon(self._send)

    def in_this_process(self) -> "AsyncIo":
        """Return this object, or in a forked child a new one with its own connections in the child's event loop.

        In a child, it raises Forked outside a new event loop, and InvalidRequest after `close`.
        """
        if not self._process.is_forked_child:
            return self
        if self._is_closed:
            raise guards.closed()
        if asyncio._get_running_loop() in (None, self._loop):
            what = "the event loop of the parent process cannot be used after a fork"
            raise Forked(what, advice="use the client in a new event loop, such as that of `asyncio.run`")
        guards.keep(self)
        return AsyncIo(self._sockets.reopened())

    def close(self) -> None:
        """Close the sockets, and end the unfinished calls with Unavailable. In a forked child, only refuse further
        calls.

        Raises InvalidRequest while the event loop runs in another thread.
        """
        if self._is_closed:
            return
        if self._process.is_forked_child:
            self._is_closed = True  # the child shares the selector of the event loop and the sockets with its parent
            return
        if self._loop.is_running() and asyncio._get_running_loop() is not self._loop:
            raise guards.other_loop()
        self._is_closed = True
        self._release.cancel()
        for timer in (self._timer, self._shortcut_timer):
            if timer is not None:
                timer.cancel()
        if not self._loop.is_closed():
            self._loop.remove_reader(self._sockets.poller.fileno())
            self.held.close()
            self._shortcuts.hand_over(now_ms())
            self._submit_inbox()
            for token, outcome in self._sockets.router.abandon():
                set_outcome(token, outcome)
        self._sockets.close()

    def release_function(self) -> Callable[[], None]:
        """Return a function that calls `release` through a weak reference.

        A strong reference could keep the client alive forever, because a call in progress can refer to the client.
        """
        return self._release.caller()  # if this object is collected too, `SocketLoop` closes the sockets

    def release(self) -> None:
        """Close once the calls in progress have ended. Any thread calls this when it garbage-collects the client."""
        try:
            self._loop.call_soon_threadsafe(self._close_when_idle)
        except RuntimeError:  # the event loop is closed
            self.close()

    def _close_when_idle(self) -> None:
        self._is_unreferenced = True
        self._receive()

    def _read(self) -> None:
        """Read the sockets, which have become readable. Open shortcut calls end without the router if possible."""
        if not self._shortcuts.open or self._is_closed or self._process.is_forked_child:
            self._receive()
            return
        finished: list[Finished] = []
        self._is_working = True
        try:
            is_usual = self._sockets.receive_shortcut(finished)
        finally:
            self._is_working = False
            for token, outcome in finished:  # also after an exception: the router does not know these calls
                set_outcome(token, outcome)
        if not is_usual:
            self._receive()
        elif not self._is_closed:
            self._is_working = True
            if self._sockets.poller.recheck():
                self._loop.call_soon(self._read)
            self._is_working = False

    def _set_shortcut_timer(self, now: int) -> None:
        self._shortcut_timer = self._loop.call_later(
            (self._shortcuts.next_ms() - now) / 1_000, self._shortcut_timer_ended
        )

    def _shortcut_timer_ended(self) -> None:
        self._shortcut_timer, now = None, now_ms()
        if now >= self._shortcuts.next_ms():
            self._receive()
        elif self._shortcuts.open:
            self._set_shortcut_timer(now)

    def _receive(self) -> None:
        """Run a turn: pass the messages that have arrived to the router, set the futures of ended calls, and send.

        While requests come in batches, the send waits until the tasks that the results resume have run.
        """
        if self._is_closed or self._process.is_forked_child:
            return
        sockets = self._sockets
        now = now_ms()
        self._is_working = self._router_must_send = True
        try:
            self._shortcuts.hand_over(now)
            now = sockets.receive(sockets.poller.ready(0))
            has_results = self._return_results(now)
        finally:
            self._is_working = False
            self._set_timer(now)  # also after an exception, so that every call ends by its deadline
        if has_results and now < self._shortcuts.batching_until_ms:
            if self._sending is not None:
                self._sending.cancel()
            self._sending = self._loop.call_soon(self._send)
        elif self._sending is None:
            self._send()

    def _send_reads(self) -> None:
        """Send the inbox by the shortcut if it has only a few reads for one node, and otherwise by the router."""
        inbox = self._inbox
        if not inbox or self._router_must_send or self._is_closed or self._process.is_forked_child:
            self._send()
            return
        now = now_ms()
        self._is_working = True
        self._sending = None
        reads = [*inbox]
        try:
            if self._sockets.send_reads(reads, now):
                for _ in reads:
                    inbox.popleft()
                if self._sockets.poller.recheck():
                    self._loop.call_soon(self._read)
        finally:
            self._is_working = False
            if self._shortcut_timer is None and self._shortcuts.open:
                self._set_shortcut_timer(now)
            if inbox:
                self._send()

    def _send(self) -> None:
        """Give the requests of the inbox to the router, send its messages, and set the timer for the next turn.

        If the client was garbage-collected and no call is left, this closes the sockets.
        """
        self._sending = None
        self._router_must_send = False
        if self._is_closed or self._process.is_forked_child:
            return
        sockets = self._sockets
        now = now_ms()
        self._is_working = True
        try:
            self._shortcuts.hand_over(now)
            if len(self._inbox) > 1:
                self._shortcuts.note_submitted(self._inbox, now)
            self._submit_inbox()
            sockets.send(now)
            self._return_results(now)
            if sockets.poller.recheck():
                self._loop.call_soon(self._receive)
        finally:
            self._is_working = False
            self._set_timer(now)
        if self._is_unreferenced and not self._inbox and not self.held.queue and not sockets.router.unfinished:
            self.close()

    def _submit_inbox(self) -> None:
        inbox, submit = self._inbox, self._sockets.submit
        for _ in range(len(inbox)):
            request, future, deadline_ms, submitted_ms = inbox.popleft()
            submit(request, future, deadline_ms, submitted_ms)

    def _return_results(self, now: int) -> bool:
        """Set the results that have arrived. Returns whether there were any."""
        finished = self._sockets.finished()
        self._shortcuts.router_finished(finished, now)
        for token, outcome in finished:
            set_outcome(token, outcome)
        return bool(finished)

    def _set_timer(self, now: int) -> None:
        now_s = self._loop.time()
        due_s = now_s + min(max(self._sockets.next_ms() - now, 0) / 1_000, _TIMER_S_MAX)
        if self._timer is not None:
            if now_s < self._timer_due_s <= due_s:
                return  # the earlier timer fires in time and sets the next one
            self._timer.cancel()
        self._timer_due_s = due_s
        self._timer = self._loop.call_at(due_s, self._timer_ended)

    def _timer_ended(self) -> None:
        """Forget the timer and run a turn. The clock cannot show that it has fired, because uvloop may be early."""
        self._timer = None
        self._receive()


def set_outcome(token: object, outcome: object) -> None:
    """Complete a request's future with the result or error, or call its callback. A cancelled future is skipped."""
    if not isinstance(token, asyncio.Future):
        token(outcome)  # type: ignore[operator]  # a Done
    elif token.done():
        return  # the caller was cancelled
    elif isinstance(outcome, ZkvError):
        token.set_exception(outcome)
    else:
        token.set_result(outcome)
