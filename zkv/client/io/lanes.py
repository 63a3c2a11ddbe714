"""Lanes: a blocking caller sends its request and receives the reply itself, which saves two thread switches.

A lane is a Shortcut with its own connections. The I/O thread opens and closes these connections, and takes over each
call that a lane cannot finish. So a signal handler may raise, or call the client, between any two steps of a caller.
"""

import select
import sys
import time
from collections import deque
from collections.abc import Callable, Sequence, Sized
from threading import get_ident
from typing import Any, Final

import zmq

from zkv import limits
from zkv.client import guards
from zkv.client.io.socket_loop import SocketLoop
from zkv.core.client.request import Request
from zkv.core.client.retry_policy import ATTEMPT_MS, attempt_ms
from zkv.core.client.shortcut import LOOK_MS, UNUSUAL, Handover, Shortcut
from zkv.core.client.steps import Together
from zkv.core.client.transactions.reservation import ReleaseCall
from zkv.core.message import Message
from zkv.core.protocol.frames import ReplyFrame
from zkv.errors import BadFrame, StartError
from zkv.ids import NodeId
from zkv.net import sockets
from zkv.net.clock import now_ms
from zkv.net.poller import Socket
from zkv.net.sockets import NOW
from zkv.wire.codec import decode_to_client, encode

_CONNECT_MS: Final = 5_000  # a socket without a connection for this long is replaced
_RELEASE_S, _PAUSE_S = 5.0, 0.002  # at the end, the I/O thread waits for the callers to leave their lanes
_CROWD, _CROWDED_MS = 4, 100  # see `is_crowded`
_EVENTS: Final = int(zmq.EVENTS)
_IN: Final = int(zmq.POLLIN)
_NO_REPLIES: Final = ReplyFrame(0, NodeId(""), ())
_send: Final[Any] = zmq.backend.Socket.send  # without the wrapper in Python


class _Line:
    """The connection of one lane to one node. `target`: the address with the port that it uses.

    `poll` waits for the socket's descriptor. A blocking `recv` would begin its timeout again after each signal.
    """

    __slots__ = ("dealer", "introduction", "is_silent", "poll", "target", "tried_ms")

    def __init__(self, dealer: Socket, target: str, now: int) -> None:
        self.dealer = dealer
        self.target = target
        self.introduction = b""  # to send before the next request
        self.is_silent = False  # an attempt got no reply
        self.tried_ms = now  # since when it is known to have no connection; 0: it had one
        files = select.poll()
        files.register(dealer.fileno(), select.POLLIN)
        self.poll = files.poll

    def receive(self, left_ms: int) -> ReplyFrame:
        """Wait up to LOOK_MS, but at most `left_ms`, and return the next frame of replies.

        The frame is empty if nothing has arrived, or if the message is invalid or of another kind, and so is dropped.
        """
        events: Any = self.dealer.get(_EVENTS)  # only after this does the descriptor signal a message
        if not (events & _IN or self.poll(LOOK_MS if left_ms > LOOK_MS else left_ms)):
            return _NO_REPLIES
        try:
            frame = decode_to_client(self.dealer.recv(NOW))
        except zmq.Again, BadFrame:
            return _NO_REPLIES
        return frame if isinstance(frame, ReplyFrame) else _NO_REPLIES


class _Lane:
    """A Shortcut and its connections, used by one call at a time.

    `lines` has the usable connections by address. The lane removes a broken one and asks for a new one through
    `orders`. Only the I/O thread opens, adds and closes connections.
    """

    __slots__ = ("is_closed", "lines", "orders", "path")

    def __init__(self, path: Shortcut, orders: "deque[tuple[_Lane, str]]") -> None:
        self.path = path
        self.orders = orders
        self.lines: dict[str, _Line] = {}
        self.is_closed = False

    def call(self, request: Request[Any], deadline_ms: int, now: int) -> object:
        """Send the request and wait for its reply. Returns the result or ZkvError.

        Returns a Handover if the router must finish the call, and UNUSUAL if nothing was sent.
        """
        path = self.path
        group = path.begin(request, deadline_ms, now)
        if group is None:
            if type(request) is Together:
                return self._read_together(request.requests, deadline_ms, now)
            return self._release(request) if type(request) is ReleaseCall else UNUSUAL
        line = self._send(path.address, path.frame((group,)))
        if line is None:
            path.not_sent()
            return UNUSUAL
        sent_ms = now
        while True:
            frame = line.receive(deadline_ms - now)
            for reply in frame.replies:
                if reply.id == path.id:
                    result = path.end(reply, frame)
                    return path.hand_over(reply, frame) if result is UNUSUAL else result
                path.note_other(reply, now_ms())
            now = now_ms()
            if self.is_closed or not path.is_waiting(now):
                self._give_up(line, path.address, now - sent_ms)
                return path.hand_over(None, None)

    def _read_together(self, requests: Sequence[Request[Any]], deadline_ms: int, now: int) -> object:
        """Send reads in one frame. Return the result, ZkvError or Handover of each by its request, or else UNUSUAL."""
        begun = self.path.begin_reads(requests, deadline_ms, now)
        if begun is None:
            return UNUSUAL
        paths, message = begun
        line = self._send(paths[0].address, message)
        if line is None:
            for path in paths:
                path.not_sent()
            return UNUSUAL
        waiting = {path.id: (path, request) for path, request in zip(paths, requests, strict=True)}
        outcomes: dict[Request[Any], object] = {}
        sent_ms = now
        while waiting:
            frame = line.receive(deadline_ms - now)
            for reply in frame.replies:
                if reply.id in waiting:
                    path, request = waiting.pop(reply.id)
                    result = path.end(reply, frame)
                    outcomes[request] = path.hand_over(reply, frame) if result is UNUSUAL else result
            now = now_ms()
            if self.is_closed or not all(path.is_waiting(now) for path, _ in waiting.values()):
                self._give_up(line, paths[0].address, now - sent_ms)
                return outcomes | {request: path.hand_over(None, None) for path, request in waiting.values()}
        return outcomes

    def _release(self, request: ReleaseCall) -> object:
        message = self.path.release(request.holding)
        if message is None or self._send(self.path.address, message) is None:
            return UNUSUAL
        request.holding.shards.clear()
        return None

    def _send(self, address: str, message: Message) -> _Line | None:
        """Send a message, and return the connection. If there is no usable one, ask for one and return None."""
        line = self.lines.get(address)
        if line is None:
            self._order_line(address)
            return None
        try:
            if line.introduction:
                _send(line.dealer, line.introduction, NOW)
                line.introduction = b""
            _send(line.dealer, encode(message), NOW)
        except zmq.Again:
            self._order_line(address)
            return None
        line.tried_ms = 0
        return line

    def _give_up(self, line: _Line, address: str, waited_ms: int) -> None:
        if waited_ms >= ATTEMPT_MS:  # only this connection may be broken
            line.is_silent = True
            self._order_line(address)

    def _order_line(self, address: str) -> None:
        self.lines.pop(address, None)
        self.orders.append((self, address))


class Lanes:
    """The lanes of one client. A blocking call takes a free lane for its duration.

    Invariants:

    - A lane has at most one user at a time, as recorded in `_users`.
    - No call begins while the I/O thread has requests in `inbox` or `running`. The call then joins their frames, and
      does not overtake them.
    - Any thread may use `call`, `is_crowded`, `stop` and `is_used_here`. The others are for the I/O thread.

    `finish` gives a Handover to the I/O thread and returns its outcome. `_lines` has all open connections of the lanes.
    """

    def __init__(self, loop: SocketLoop, finish: Callable[[Handover], object], inbox: Sized, running: Sized) -> None:
        self._loop = loop
        self._finish = finish
        self._inbox = inbox
        self._running = running
        self._process = guards.current_process()
        self._orders: deque[tuple[_Lane, str]] = deque()
        self._lanes = tuple([_Lane(loop.router.new_shortcut(), self._orders) for _ in range(limits.CLIENT_LANES)])
        self._users: dict[_Lane, list[int]] = {}  # `setdefault` takes a lane in one step; the value has the thread
        self._lines: dict[tuple[_Lane, str], _Line] = {}
        self._followed_changes = 0  # the value of the endpoints' `changes` that the connections match
        self._followed_welcomes = 0
        self._is_stopped = False
        self._crowded_until_ms = 0

    def call(self, request: Request[Any], deadline_ms: int, now: int) -> object:
        """Run the call in a free lane, and return its result or ZkvError.

        UNUSUAL means that nothing was sent, and the caller must submit the request to the I/O thread. For a Together,
        the result is a dict with the result, ZkvError or Handover of each request.
        """
        if self._inbox or self._running or self._is_stopped or self._process.is_forked_child or sys.is_finalizing():
            return UNUSUAL
        thread = get_ident()
        if thread in guards.IO_THREADS:
            return UNUSUAL
        users, user = self._users, [thread]
        for lane in self._lanes:  # in a fixed order, so that only concurrent calls create further sessions
            try:
                if users.setdefault(lane, user) is user:
                    outcome = lane.call(request, deadline_ms, now)
                    outcome = self._finish(outcome) if type(outcome) is Handover else outcome
                    del users[lane]
                    return outcome
            except BaseException:
                if users.get(lane) is user:
                    del users[lane]
                raise
        return UNUSUAL

    def is_crowded(self, now: int) -> bool:
        """Whether _CROWD lanes were in use at once within the last _CROWDED_MS.

        With so many callers, the steps of longer operations cost less in the I/O thread, where they share frames.
        """
        if len(self._users) >= _CROWD:
            self._crowded_until_ms = now + _CROWDED_MS
        return now < self._crowded_until_ms

    def stop(self) -> None:
        """Let no further call begin. Calls in progress are handed over to the I/O thread."""
        self._is_stopped = True
        for lane in self._lanes:
            lane.is_closed = True

    def is_used_here(self) -> bool:
        """Whether this thread is in a lane: a signal handler or `__del__` method has interrupted a call."""
        return [get_ident()] in self._users.copy().values()

    def update(self, now: int) -> None:
        """Open the connections that lanes have asked for, and close those to addresses that the router has dropped."""
        while self._orders:
            lane, address = self._orders.popleft()
            if address not in lane.lines and (line := self._line(lane, address, now)) is not None:
                self._introduce(line, address)
                lane.lines[address] = line
        if self._followed_welcomes != self._loop.welcomes:
            self._followed_welcomes = self._loop.welcomes
            for (_, address), known in self._lines.items():
                self._introduce(known, address)
        endpoints = self._loop.router.endpoints
        if self._followed_changes != endpoints.changes:
            former = [place for place in self._lines if place[1] not in endpoints.by_address]
            if self._close_lines(former):
                self._followed_changes = endpoints.changes

    def _introduce(self, line: _Line, address: str) -> None:
        endpoint = self._loop.router.endpoints.by_address.get(address)
        if endpoint is not None and endpoint.role == "node":
            line.introduction = self._loop.introduction

    def close(self) -> None:
        """Close the lanes' connections after `stop`. This waits up to _RELEASE_S for callers to leave their lanes."""
        end_s = time.monotonic() + _RELEASE_S
        while not self._close_lines([*self._lines]) and time.monotonic() < end_s:
            time.sleep(_PAUSE_S)

    def _close_lines(self, places: list[tuple[_Lane, str]]) -> bool:
        """Close the listed connections whose lanes are not in use. Returns whether all of them are closed now."""
        user = [get_ident()]
        for lane, address in places:
            if self._users.setdefault(lane, user) is user:
                lane.lines.pop(address, None)
                self._lines.pop((lane, address)).dealer.close(linger=0)
                del self._users[lane]
        return self._lines.keys().isdisjoint(places)

    def _line(self, lane: _Lane, address: str, now: int) -> _Line | None:
        """Return a connection for the lane: its old one if that may still connect, or else a new one.

        Returns None if the lanes have their maximum of connections, the router has dropped the address, or no socket
        can be used. A node with slow replies gets no new one, because only the router sees a transfer's progress.
        After a silent connection, the router first measures the repeated call.
        """
        if not hasattr(select, "poll"):  # eventlet removes it
            return None
        line, target = self._lines.get((lane, address)), self._loop.target_of(address)
        if line is not None:
            line.tried_ms = line.tried_ms or now
            if not line.is_silent and line.target == target and now - line.tried_ms < _CONNECT_MS:
                sockets.update_address(line.dealer)
                return line
            self._lines.pop((lane, address)).dealer.close(linger=0)
        endpoint = self._loop.router.endpoints.by_address.get(address)
        if endpoint is None or len(self._lines) >= limits.LANE_CONNECTIONS_MAX:
            return None
        if (line is not None and line.is_silent) or attempt_ms(endpoint.reply_ms, 0) > attempt_ms(0, 0):
            return None
        try:
            line = self._lines[lane, address] = _Line(sockets.dealer(self._loop.context, target), target, now)
        except StartError, zmq.ZMQError:
            return None
        return line
