"""The lanes of a simulated client. They send a share of its requests by shortcuts, past the router."""

from collections.abc import Callable
from random import Random
from typing import Final

from msgspec.structs import replace

from zkv import limits
from zkv.core.client.attempts import NEVER
from zkv.core.client.request import READ, SCAN, KeyRequest, Request
from zkv.core.client.router import Router, ToClient
from zkv.core.client.shortcut import LOOK_MS, UNUSUAL, Handover, Shortcut
from zkv.core.client.transactions.reservation import ReleaseCall
from zkv.core.message import Message
from zkv.core.protocol.frames import ReplyFrame
from zkv.core.shard.request_groups import GroupReply

_PATHS: Final = 3
_SHARES: Final = [0.0, 0.5, 1.0]  # compiled code cannot read a Final tuple of floats


_Submitted = tuple[Request[object], object]  # ..., token


class _Call:
    """A request that a shortcut has taken."""

    def __init__(self, path: Shortcut, request: Request[object], token: object, now_ms: int) -> None:
        self.path = path
        self.request = request
        self.token = token
        self.look_ms = now_ms + LOOK_MS


class SimLanes:
    """Sends some requests by shortcuts and the others by the router.

    The seed decides which client it imitates. The lanes of the blocking client have their own sockets, so a late reply
    is lost. In the asyncio client, a late reply reaches the router. Only lanes send reads together, and releases.
    """

    def __init__(self, router: Router, rng: Random) -> None:
        self._router = router
        self._rng = rng
        self._share = rng.choice(_SHARES)
        self._has_own_sockets = rng.random() < 0.7
        self._free = [router.new_shortcut(shares_thread=not self._has_own_sockets) for _ in range(_PATHS)]
        self._lasting = [*self._free]  # the shortcuts of reads that go together serve only once
        self._spare = router.new_shortcut()  # for these reads, and for releases
        self._reads: dict[int, list[_Submitted]] = {}  # to send together, by their deadline
        self._unsent: list[tuple[str, Message, list[_Call]]] = []
        self._calls: dict[int, _Call] = {}  # by the id of the request group
        self._given_up: set[int] = set()  # ids whose replies do not reach the router
        self._handed_over: dict[object, Shortcut] = {}  # by token
        self._finished: list[tuple[object, object]] = []

    @property
    def unfinished(self) -> int:
        """The number of requests, also those of the router, that `finished` has not returned."""
        return self._router.unfinished + sum(map(len, self._reads.values())) + len(self._calls) + len(self._finished)

    def submit(self, request: Request[object], token: object, deadline_ms: int, now_ms: int) -> None:
        """Start a request: by chance on a free shortcut that accepts it, otherwise in the router."""
        is_possible = self._free and deadline_ms - now_ms <= limits.DEADLINE_MS_MAX
        if not (is_possible and self._rng.random() < self._share and self._begins(request, token, deadline_ms, now_ms)):
            self._router.submit(request, token, deadline_ms, now_ms)

    def _begins(self, request: Request[object], token: object, deadline_ms: int, now_ms: int) -> bool:
        if self._has_own_sockets and isinstance(request, ReleaseCall):
            return self._releases(request, token)
        is_read = isinstance(request, KeyRequest) and request.kind in (READ, SCAN)
        if self._has_own_sockets and is_read and (self._unsent or self._reads):
            self._reads.setdefault(deadline_ms, []).append((request, token))
            return True
        group = self._free[-1].begin(request, deadline_ms, now_ms)
        if group is not None:
            path = self._free.pop()
            self._add([path], [(request, token)], path.frame((group,)), now_ms)
        return group is not None

    def _releases(self, request: ReleaseCall, token: object) -> bool:
        message = self._spare.release(request.holding)
        if message is not None:
            self._unsent.append((self._spare.address, message, []))
            request.holding.shards.clear()
            self._finished.append((token, None))
        return message is not None

    def _begin_reads(self, reads: list[_Submitted], deadline_ms: int, now_ms: int) -> None:
        requests = [request for request, _ in reads]
        if now_ms < deadline_ms and (begun := self._spare.begin_reads(requests, deadline_ms, now_ms)):
            self._add(begun[0], reads, begun[1], now_ms)
            return
        for request, token in reads:
            self._router.submit(request, token, deadline_ms, now_ms)

    def _add(self, paths: list[Shortcut], submitted: list[_Submitted], message: Message, now_ms: int) -> None:
        calls = [_Call(path, request, token, now_ms) for path, (request, token) in zip(paths, submitted, strict=True)]
        self._calls |= {call.path.id: call for call in calls}
        self._unsent.append((paths[0].address, message, calls))

    def _set_free(self, path: Shortcut) -> None:
        if path in self._lasting:
            self._free.append(path)

    def receive(self, address: str, message: ToClient, now_ms: int) -> None:
        """Handle the replies to shortcuts, and give the rest to the router."""
        if isinstance(message, ReplyFrame):
            rest = tuple([reply for reply in message.replies if not self._takes(reply, message, now_ms)])
            if not rest:
                return
            message = replace(message, replies=rest)
        self._router.receive(address, message, now_ms)

    def advance(self, send: Callable[[str, Message], bool], now_ms: int) -> None:
        """Send the new calls of the shortcuts, and give calls that cannot continue there to the router.

        These are the calls that `send` refuses, and those that have waited too long for their replies.
        """
        while self._reads:
            deadline_ms, reads = self._reads.popitem()
            self._begin_reads(reads, deadline_ms, now_ms)
        unsent, self._unsent = self._unsent, []
        for address, message, calls in unsent:
            for call in [] if send(address, message) else calls:
                deadline_ms = call.request.deadline_ms
                call.path.not_sent()
                self._set_free(self._calls.pop(call.path.id).path)
                self._router.submit(call.request, call.token, deadline_ms, now_ms)
        for call in list(self._calls.values()):
            path = call.path
            if now_ms >= min(call.look_ms, call.request.deadline_ms):
                call.look_ms = now_ms + LOOK_MS
                if not self._has_own_sockets or not path.is_waiting(now_ms):
                    self._hand_over(call, path.hand_over(None, None, is_lost=self._has_own_sockets), now_ms)

    def finished(self) -> list[tuple[object, object]]:
        """Return the token and the result or ZkvError of each request that has ended since the last call."""
        finished, self._finished = self._finished + self._router.finished(), []
        for token, _ in finished if self._handed_over else ():
            if token in self._handed_over:
                self._set_free(self._handed_over.pop(token))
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
            self._set_free(self._calls.pop(reply.id).path)
            self._finished.append((call.token, result))
        return True

    def _hand_over(self, call: _Call, handover: Handover, now_ms: int) -> None:
        del self._calls[call.path.id]
        if self._has_own_sockets:
            self._given_up.add(call.path.id)
        self._handed_over[call.token] = call.path
        self._router.submit(handover, call.token, call.request.deadline_ms, now_ms)
