"""The two units in which the router tracks a request: its part for one shard, and one attempt to send parts."""

from zkv.core.client.endpoints import RequestTarget
from zkv.core.client.request import KeyRequest
from zkv.core.client.write_sessions import SequenceRange
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shard.grants.messages import CachedRead
from zkv.errors import Timeout, ZkvError

NEVER = 1 << 62  # milliseconds


class SubRequest:
    """A part of a request: the items that go to one shard together. A request for one key has one part.

    The part keeps its sequence numbers over all attempts, so that the shard applies a write once.

    - `first` is the sequence number of the first item, or 0 before the first send. `sequences` is the range of numbers
      that contains it.
    - `in_flight` counts the attempts that were sent and have no reply.
    - `maybe_applied` is set once an attempt has ended with an unknown effect.
    - `tries` counts failed attempts, `lost` consecutive attempts without a reply, and `redirects` the redirects since
      the last pause.
    - `detail` and `last_error` are the text and type of the caller's error if no further attempt follows.
    - `info` is the shard to which the part was sent last.
    - `alone` means that the part needs its own request group, because its last one was rejected as a whole.
    - `is_large` marks a read that a node has refused even alone, because its reply or other replies were too large.
      Only a few such reads are sent at a time.
    """

    __slots__ = (
        "alone",
        "detail",
        "done",
        "first",
        "in_flight",
        "info",
        "is_large",
        "items",
        "last_error",
        "lost",
        "maybe_applied",
        "redirects",
        "request",
        "sequences",
        "size",
        "tries",
    )

    def __init__(self, request: KeyRequest[object], items: tuple[object, ...], size: int) -> None:
        self.request = request
        self.items = items
        self.size = size
        self.first = 0
        self.sequences: SequenceRange | None = None
        self.info: ShardDescriptor | None = None
        self.in_flight = 0
        self.tries = 0
        self.redirects = 0
        self.lost = 0
        self.maybe_applied = False
        self.done = False
        self.alone = False
        self.is_large = False
        self.detail = ""
        self.last_error: type[ZkvError] = Timeout

    @property
    def outcome_unknown(self) -> bool:
        """Whether some attempt may have taken effect."""
        return self.maybe_applied or self.in_flight > 0

    def cut(self, position: int) -> "SubRequest":
        """Keep the items before `position`, and return a new part with the others, under the same sequence numbers.

        An attempt in flight then no longer belongs to either part, and counts as one that may have taken effect.
        """
        count = len(self.items) - position
        rest = SubRequest(self.request, self.items[position:], self.size * count // len(self.items))
        rest.copy_history(self)
        rest.is_large = self.is_large
        if self.first:
            rest.first = self.first + position
        self.items = self.items[:position]
        self.size -= rest.size
        # An attempt in flight covers the old items. Its reply no longer matches this part.
        self.maybe_applied = self.maybe_applied or self.in_flight > 0
        self.in_flight = 0
        return rest

    def copy_history(self, other: "SubRequest") -> None:
        """Take over the retry state of `other`: its sequence range, shard, counters, last error and possible effect."""
        self.sequences, self.info, self.tries, self.lost = other.sequences, other.info, other.tries, other.lost
        self.detail, self.last_error = other.detail, other.last_error
        self.maybe_applied = other.outcome_unknown


class Attempt:
    """One sending of a request group, which carries the parts of one or more requests to one shard.

    - `spans` lists each part with its number of items, in the order of the request group. `count` is their sum.
    - `superseded` means that the parts were sent again. A late reply still counts, but a missing one is ignored.
    - `forwarding` means that the node at `address` may have forwarded the request group to the leader.
    - `cached_read` is the request group itself, if it asks for the right to cache its rows.
    - `late` is set when it first times out: that time, and the bytes that the client had outstanding.
    """

    __slots__ = (
        "address",
        "cached_read",
        "count",
        "forwarding",
        "id",
        "info",
        "kind",
        "late",
        "sent_ms",
        "spans",
        "superseded",
        "timeout_ms",
    )

    def __init__(
        self, number: int, kind: int, target: RequestTarget, info: ShardDescriptor, parts: list[SubRequest]
    ) -> None:
        self.id = number
        self.kind = kind
        self.address, self.forwarding = target
        self.info = info
        self.spans = [(part, len(part.items)) for part in parts]
        self.count = sum([count for _, count in self.spans]) if len(parts) > 1 else self.spans[0][1]
        self.superseded = False
        self.cached_read: CachedRead | None = None
        self.late: tuple[int, int] | None = None
        self.sent_ms = 0
        self.timeout_ms = 0

    @property
    def destination(self) -> str:
        """Name the process that has not answered, for an error text. With forwarding, that is the shard's leader."""
        leader = self.info.leader_member()
        if not self.forwarding or leader is None:
            return self.address
        return f"{leader.node}, the last known leader of the shard, through {self.address}"

    def live_parts(self) -> list[SubRequest]:
        """Return the parts of this attempt that have not ended, and were not cut since it was sent."""
        return [part for part, count in self.spans if not part.done and len(part.items) == count]
