"""The place of one call in the line for a lock or a job, which the shard's leader keeps; see WaitInLine."""

from collections.abc import Sequence
from typing import Final

from zkv.core.client.request import LINEARIZABLE, WAIT, AtomicRequest, ReplyInfo
from zkv.core.client.steps import Steps, TimeLimited, Unawaited
from zkv.core.client.transactions.size_limit import operation_bytes
from zkv.core.shard.atomic_batch import CheckRange, CheckVersion
from zkv.core.shard.waiting.messages import UNUSED_VERSION

Conditions = Sequence[CheckVersion | CheckRange]
_TICKET_BYTES: Final = 32  # with the other fields of a WaitInLine


class LineRequest(AtomicRequest[bool]):
    """A wait in a line, or with `leaves` the end of the place. Without conditions, it waits until it is the first.

    The router passes on each reply without a change, so that only a call that still runs keeps its place.
    """

    __slots__ = ("leaves", "place")

    def __init__(self, place: "Place", conditions: Conditions, *, leaves: bool) -> None:
        items = tuple(conditions) or (CheckVersion(place.line, UNUSED_VERSION),)
        size = sum(map(operation_bytes, items)) + len(place.line) + _TICKET_BYTES
        super().__init__(WAIT, place.table, LINEARIZABLE, items, _has_changed, size, single=False)
        self.place = place
        self.leaves = leaves


class Place:
    """The first `wait` takes the place. `line` is a key of the shard, and `ticket` identifies the call."""

    def __init__(self, table: str, line: bytes, ticket: bytes) -> None:
        self.table = table
        self.line = line
        self.ticket = ticket
        self.has_waited = False

    def wait(self, conditions: Conditions, timeout_s: float) -> Steps[bool]:
        """Return True once this place is the first and a condition does not hold. False can come before the timeout."""
        self.has_waited = True
        request, leaving = LineRequest(self, conditions, leaves=False), LineRequest(self, (), leaves=True)
        return bool((yield TimeLimited(request, timeout_s, if_cancelled=leaving)))

    def leave(self) -> Steps[None]:
        """Pass the turn to the next waiter. Without this, the place ends soon after its last reply."""
        if self.has_waited:
            yield Unawaited(LineRequest(self, (), leaves=True))


def _has_changed(results: Sequence[bool], reply: ReplyInfo) -> bool:
    return any(results)
