"""The lanes of a simulated client. They send a share of its single requests by shortcuts, past the router."""

from collections.abc import Callable
from random import Random
from typing import Final

from zkv import limits
from zkv.core.client.attempts import NEVER
from zkv.core.client.request import KeyRequest, Request
from zkv.core.client.router import Router, ToClient
from zkv.core.client.shortcut import LOOK_MS, UNUSUAL, Handover, Shortcut
from zkv.core.message import Message
from zkv.core.protocol.frames import ReplyFrame
from zkv.core.shard.request_groups import GroupReply

_PATHS: Final = 3
_SHARES: Final = [0.0, 0.5, 1.0]  # compiled code cannot read a Final tuple of floats


class _Call:
    """A request that a shortcut has taken. `message` is its frame, or None once that is sent."""

    def __init__(self, path: Shortcut, request: KeyRequest[object], token: object, message: Message) -> None:
        self.path = path
        self.request = request
        self.token = token
        self.message: Message | None = message
        self.look_ms = request.submitted_ms + LOOK_MS


class SimLanes:
    """Sends some requests by shortcuts and the others by the router.

    The seed decides which client it imitates. The lanes of the blocking client have their own sockets, so a late reply
    is lost. In the asyncio client, a late reply reaches the router.
    """

    def __init__(self, router: Router, rng: Random) -> None:
        self._router = router
        self._rng = rng
        self._share = rng.choice(_SHARES)
        self._has_own_sockets = rng.random() < 0.7
        self._free = [router.new_shortcut(shares_thread=not self._has_own_sockets) for _ in range(_PATHS)]
        self._calls: dict[int, _Call] = {}  # by the id of the request group
        self._given_up: set[int] = set()  # ids whose replies do not reach the router
        self._handed_over: dict[object, Shortcut] = {}  # by token
        self._finished: list[tuple[object, object]] = []

    @property
    def unfinished(self) -> int:
        """The number of requests, also those of the router, that `finished` has not returned."""
        return self._router.unfinished + len(self._calls) + len(self._finished)

    def submit(self, request: Request[object], token: object, deadline_ms: int, now_ms: int) -> None:
        """Start a request: by chance on a free shortcut that accepts it, otherwise in the router."""
        is_possible = self._free and deadline_ms - now_ms <= limits.DEADLINE_MS_MAX
        if is_possible and isinstance(request, KeyRequest) and self._rng.random() < self._share:
            group = self._free[-1].begin(request, deadline_ms, now_ms)
            if group is not None:
                path = self._free.pop()
                self._calls[path.id] = _Call(path, request, token, path.frame((group,)))
                return
        self._router.submit(request, token, deadline_ms, now_ms)

    def receive(self, address: str, message: ToClient, now_ms: int) -> None:
        """Handle the replies to shortcuts, and give the rest to the router."""
        if type(message) is ReplyFrame:
            rest = tuple([reply for reply in message.replies if not self._takes(reply, message, now_ms)])
            if not rest:
                return
            message = ReplyFrame(message.map_version, message.node, rest)
        self._router.receive(address, message, now_ms)

    def advance(self, send: Callable[[str, Message], bool], now_ms: int) -> None:
        """Send the new calls of the shortcuts, and give calls that cannot continue there to the router.

        These are the calls that `send` refuses, and those that have waited too long for their replies.
        """
        for call in list(self._calls.values()):
            path, message, call.message = call.path, call.message, None
            if message is not None and not send(path.address, message):
                deadline_ms = call.request.deadline_ms
                path.not_sent()
                self._free.append(self._calls.pop(path.id).path)
                self._router.submit(call.request, call.token, deadline_ms, now_ms)
            elif now_ms >= min(call.look_ms, call.request.deadline_ms):
                call.look_ms = now_ms + LOOK_MS
                if not self._has_own_sockets or not path.is_waiting(now_ms):
                    self._hand_over(call, path.hand_over(None, None, is_lost=self._has_own_sockets), now_ms)

    def finished(self) -> list[tuple[object, object]]:
        """Return the token and the result or ZkvError of each request that has ended since the last call."""
        finished, self._finished = self._finished + self._router.finished(), []
        if self._handed_over:
            self._free += [self._handed_over.pop(token) for token, _ in finished if token in self._handed_over]
        return finished

    def next_ms(self) -> int:
        """When `advance` or the router's `tick` is due."""
        looks = [min(call.look_ms, call.request.deadline_ms) for call in self._calls.values()]
        return min(self._router.next_ms(), min(looks, default=NEVER))

    def _takes(self, reply: GroupReply, frame: ReplyFrame, now_ms: int) -> bool:
        call = self._calls.get(reply.id)
        if call is None:
            return reply.id in self._given_up
        result = call.path.end(reply, frame)
        if result is UNUSUAL:
            self._hand_over(call, call.path.hand_over(reply, frame), now_ms)
        else:
            self._free.append(self._calls.pop(reply.id).path)
            self._finished.append((call.token, result))
        return True

    def _hand_over(self, call: _Call, handover: Handover, now_ms: int) -> None:
        del self._calls[call.path.id]
        if self._has_own_sockets:
            self._given_up.add(call.path.id)
        self._handed_over[call.token] = call.path
        self._router.submit(handover, call.token, call.request.deadline_ms, now_ms)
