"""The parts of a request and the attempts to get them done."""

from zkv.core.client.endpoints import RequestTarget
from zkv.core.client.request import KeyRequest
from zkv.core.client.write_sessions import SequenceRange
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shard.grants.messages import CachedRead
from zkv.errors import Timeout, ZkvError

NEVER = 1 << 62  # milliseconds


class SubRequest:
    """A part of a request: those of its items that go to one shard together. A single-key request has one part.

    - `first`: the sequence number of the first item; 0 if there is none yet. `sequences`: the range that holds it.
    - `in_flight`: attempts that were sent and have no reply.
    - `maybe_applied`: an attempt ended and its effect is unknown.
    - `tries`: failed attempts. `lost`: consecutive attempts without a reply. `redirects`: since the last pause.
    - `detail`, `last_error`: message and type of the error that the caller gets if no attempt follows.
    - `info`: the shard to which the part was sent last.
    - `alone`: it must not share a group, because the last group was rejected as a whole.
    - `is_large`: a read that a node has refused alone, for its size or that of other replies. Few are sent at a time.
    - `asks_headers`: a read that has met a large value, and whose request keeps headers.
    """

    __slots__ = (
        "alone",
        "asks_headers",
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
        self.asks_headers = False
        self.is_large = False
        self.detail = ""
        self.last_error: type[ZkvError] = Timeout

    @property
    def outcome_unknown(self) -> bool:
        """Whether some attempt may have taken effect."""
        return self.maybe_applied or self.in_flight > 0

    def cut(self, position: int) -> "SubRequest":
        """Keep the items before `position`. Returns a new part with the others; they keep their sequence numbers."""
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
        """Copy what the attempts of `other` have shown."""
        self.sequences, self.info, self.tries, self.lost = other.sequences, other.info, other.tries, other.lost
        self.detail, self.last_error = other.detail, other.last_error
        self.maybe_applied = other.outcome_unknown


class Attempt:
    """One group that was sent. `spans`: (part, number of its items) in the group's order. `count`: all items.

    `superseded`: the parts were sent again. A late reply still counts; a missing reply has no consequence.
    `forwarding`: the node at `address` may have forwarded the group to the leader.
    `cached_read`: the group, if it asks for grants.
    """

    __slots__ = (
        "address",
        "cached_read",
        "count",
        "forwarding",
        "id",
        "info",
        "kind",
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
        self.sent_ms = 0
        self.timeout_ms = 0

    @property
    def destination(self) -> str:
        """What did not answer if no reply arrives: the leader, if the group was sent to it through another node."""
        leader = self.info.leader_member()
        if not self.forwarding or leader is None:
            return self.address
        return f"{leader.node}, the last known leader of the shard, through {self.address}"

    def live_parts(self) -> list[SubRequest]:
        """The unfinished parts that still have the items that were sent."""
        return [part for part, count in self.spans if not part.done and len(part.items) == count]
