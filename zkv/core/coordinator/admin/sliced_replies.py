"""Replies that must visit all shards, such as the status. In a large cluster, each is computed over several turns."""

from collections import deque
from collections.abc import Callable

from zkv import limits
from zkv.core.message import Message
from zkv.core.placement.sliced_work import SlicedWork, Steps
from zkv.core.protocol.messages import AdminError
from zkv.core.shard.commands import EFFECT_NONE
from zkv.core.shares import overflow_left

Replies = list[tuple[bytes, Message]]


class SlowReplies:
    """A queue of requests whose replies take several turns to compute. One reply is computed at a time."""

    def __init__(self) -> None:
        self._waiting: deque[tuple[bytes, Callable[[], Steps[Message]]]] = deque()
        self._work: SlicedWork[Message] = SlicedWork()

    @property
    def is_busy(self) -> bool:
        """Whether replies wait for a later turn."""
        return bool(self._waiting)

    def clear(self) -> None:
        """Drop all requests. Clients repeat them."""
        self._waiting.clear()
        self._work.steps = None

    def submit(self, source: bytes, number: int, compute: Callable[[], Steps[Message]]) -> Replies:
        """Queue the computation of a reply, and begin it at once if no other one waits.

        Return the reply if it is complete already, an Overloaded error for request `number` if the queue is full, and
        otherwise nothing: `advance` returns the reply later.
        """
        own = [sender for sender, _ in self._waiting].count(source)
        if overflow_left(own, len(self._waiting), limits.SLOW_REPLIES_MAX) <= 0:
            what = f"too many status or plan requests wait, and {own} are of this client; ask less often"
            return [(source, AdminError(number, "Overloaded", what, EFFECT_NONE))]
        self._waiting.append((source, compute))
        return self.advance() if len(self._waiting) == 1 else []

    def advance(self) -> Replies:
        """Compute one turn's share of the oldest reply. Return that reply if it is complete, or else nothing."""
        if not self._waiting:
            return []
        source, compute = self._waiting[0]
        self._work.steps = self._work.steps or compute()
        reply = self._work.advance()
        if reply is None:
            return []
        self._waiting.popleft()
        return [(source, reply)]
