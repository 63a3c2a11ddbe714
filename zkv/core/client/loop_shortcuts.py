"""Lets single requests of an event loop take a Shortcut over the router's own connections (rule 12).

The reads of one step can take it together, in one frame and in their order. Each of them is a call of its own.

The router adopts a call after LOOK_MS, or as soon as it has other work. While requests come in batches, none takes a
shortcut, because in the router's queues they share request groups and frames. No write overtakes those queues.
"""

from collections.abc import Sequence
from typing import Any, Final

from msgspec.structs import replace

from zkv.core.client.attempts import NEVER
from zkv.core.client.request import WRITE, KeyRequest, Request
from zkv.core.client.results import Finished
from zkv.core.client.router import Router, ToClient
from zkv.core.client.shortcut import LOOK_MS, UNUSUAL, Handover, Shortcut
from zkv.core.message import Message
from zkv.core.protocol.frames import ReplyFrame
from zkv.core.shard.request_groups import Group

CALLS_MAX: Final = 8  # calls at a time, including adopted ones; each shortcut is a session in the shards
BATCHING_MS: Final = 5  # no shortcut call begins for this long after a batch

_Call = tuple[Shortcut, object, int]  # ..., token, sent_ms
Submitted = tuple[Request[Any], object, int, int]  # ..., token, deadline_ms, submitted_ms

WITH_OTHERS: Final = object()  # the token of a read until it is submitted: further reads of its step follow at once


def mark_reads(requests: Sequence[Request[Any]]) -> None:
    """Give the requests of a step the token WITH_OTHERS, if they are a few new reads."""
    if not 1 < len(requests) <= CALLS_MAX:
        return
    for request in requests:
        if type(request) is not KeyRequest or request.kind == WRITE or request.deadline_ms:
            return
    for request in requests:
        request.token = WITH_OTHERS


class LoopShortcuts:
    """The shortcut calls of one asyncio client.

    Invariants:

    - Each Shortcut is free, has one open call, or waits for the router to end the call that it has adopted.
    - No two calls share a token.

    `open` has the calls that the router does not know, by the id of their request group, the oldest first. `address` is
    the receiver of the latest call. No call begins before `batching_until_ms`.
    """

    def __init__(self, router: Router) -> None:
        self.open: dict[int, _Call] = {}
        self.address = ""
        self.batching_until_ms = 0
        self._step_reads = 1  # so many results of the router are no batch
        self._router = router
        self._free: list[Shortcut] = []
        self._adopted: dict[int, Shortcut] = {}  # by the identity of the token

    def begin(
        self, request: Request[Any], token: object, deadline_ms: int, now_ms: int, open_max: int
    ) -> Message | None:
        """Begin a call, and return the message to send to `address`. After None, submit the request to the router.

        If `open_max` calls are open already, the requests count as a batch.
        """
        if now_ms < self.batching_until_ms or deadline_ms - now_ms < LOOK_MS:
            return None
        if (not isinstance(request, KeyRequest) or request.kind == WRITE) and self._router.has_queued:
            return None
        free = self._free
        if len(self.open) >= open_max or (not free and len(self.open) + len(self._adopted) >= CALLS_MAX):
            self.note_batch(now_ms)
            return None
        if not free:
            free.append(self._router.new_shortcut(shares_thread=True))
        path = free[-1]
        group = path.begin(request, deadline_ms, now_ms)
        if group is None:
            return None
        self.open[path.id] = (free.pop(), token, now_ms)
        self.address = path.address
        return path.frame((group,))

    def begin_reads(self, reads: Sequence[Submitted], now_ms: int) -> Message | None:
        """Begin a call for each of these requests, and return their one message for `address`.

        Either all begin or none does, so that none overtakes another. They must have passed `mark_reads`, and go to one
        node. After None, submit them to the router.
        """
        free, count = self._free, len(reads)
        if now_ms < self.batching_until_ms or self.open or self._router.has_queued:
            return None
        if count + len(self._adopted) > CALLS_MAX:
            return None
        while len(free) < count:
            free.insert(0, self._router.new_shortcut(shares_thread=True))
        paths = free[-count:]  # the replies restore this order, so single writes stay in one session
        groups: list[Group] = []
        calls: dict[int, _Call] = {}
        try:
            for path, (request, token, deadline_ms, _) in zip(paths, reads, strict=True):
                if request.token is not WITH_OTHERS or deadline_ms - now_ms < LOOK_MS:
                    return None
                if (group := path.begin(request, deadline_ms, now_ms)) is None:
                    return None
                groups.append(group)
                calls[path.id] = (path, token, now_ms)
                if path.address != paths[0].address:
                    return None
            del free[-count:]
            self.open, self.address = calls, paths[0].address
            return paths[0].frame(tuple(groups))
        finally:
            if not self.open:  # also if a malformed request has raised an error
                for path in paths[: len(calls)]:
                    path.not_sent()

    def not_sent(self) -> None:
        """Undo the latest call, because its message could not be sent.

        The caller submits the request to the router.
        """
        path = self.open.popitem()[1][0]
        path.not_sent()
        self._free.append(path)

    def note_batch(self, now_ms: int) -> None:
        """Pause the shortcuts, because several requests were submitted together or have ended together."""
        self.batching_until_ms = now_ms + BATCHING_MS

    def note_submitted(self, several: Sequence[Submitted], now_ms: int) -> None:
        """Count requests that go to the router together as a batch, unless they are a few marked reads.

        Otherwise each step of a single caller would renew the pause, and it would never return to the shortcut.
        """
        if len(several) <= CALLS_MAX and all(one[0].token is WITH_OTHERS for one in [*several]):
            self._step_reads = len(several)
        else:
            self.note_batch(now_ms)

    def receive(self, address: str, message: ToClient, now_ms: int, finished: list[Finished]) -> bool:
        """Add the results of the calls that this message ends to `finished`, and pass everything else to the router.

        Returns False if the router has got a part of the message, and so needs a turn. A message that is no reply frame
        makes the router adopt all open calls.
        """
        if not isinstance(message, ReplyFrame):
            self.hand_over(now_ms)
            self._router.receive(address, message, now_ms)
            return False
        is_usual = True
        for reply in message.replies:
            call = self.open.get(reply.id)
            if call is None:
                is_usual = False
                self._router.receive(address, replace(message, replies=(reply,)), now_ms)
                continue
            path, token, _ = call
            result = path.end(reply, message)
            del self.open[reply.id]
            if result is UNUSUAL:
                is_usual = False
                self._submit(path, path.hand_over(reply, message, is_lost=False), token, now_ms)
            else:
                self._free.append(path)
                finished.append((token, result))
        return is_usual

    def next_ms(self) -> int:
        """Return when the oldest open call has waited LOOK_MS, so that `hand_over` is due; NEVER without a call."""
        return next(iter(self.open.values()))[2] + LOOK_MS if self.open else NEVER

    def hand_over(self, now_ms: int) -> None:
        """Let the router adopt all open calls. The router then waits for their replies, and delivers their results."""
        calls, self.open = self.open, {}
        for path, token, _ in calls.values():
            self._submit(path, path.hand_over(None, None, is_lost=False), token, now_ms)

    def router_finished(self, finished: list[Finished], now_ms: int) -> None:
        """Free the shortcuts of the adopted calls in `finished`, and pause all shortcuts if several requests have
        ended.

        They were not free earlier, because a new write of a shortcut makes the shard refuse retries of its last one.
        """
        if len(finished) > 1:
            if len(finished) > self._step_reads:
                self.note_batch(now_ms)
            self._step_reads = 1
        for token, _ in finished if self._adopted else ():
            path = self._adopted.pop(id(token), None)
            if path is not None:
                self._free.append(path)

    def _submit(self, path: Shortcut, handover: Handover, token: object, now_ms: int) -> None:
        self._adopted[id(token)] = path
        self._router.submit(handover, token, handover.request.deadline_ms, now_ms)
