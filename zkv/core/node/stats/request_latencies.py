"""Latencies of reads and writes, from the start of the turn that receives them to the replies of a later turn.

The process passes in the time. Requests are counted by turn: one turn costs the same for one request and for many.
"""

from math import inf
from typing import Final, NamedTuple

from zkv.core.latency_histogram import RecentLatencies
from zkv.core.node.pending_requests import PendingRead, PendingWrite, ReplyRoute
from zkv.core.shard.commands import Reason, Rejected
from zkv.core.shard.request_groups import Group, GroupReply

_SLOW_MAX: Final = 1_000  # kept until the process takes them
_WAITS_MAX: Final = 10_000
COMMIT: Final = "commit"  # what a write has waited for, unless `note_wait` says otherwise


class SlowRequest(NamedTuple):
    """A request group that has waited long for its reply. `kind`: the name of its message."""

    seconds: float
    kind: str
    shard: int
    outcome: str
    route: ReplyRoute
    waited_for: str


class RequestLatencies:
    """The latencies at a node, as leader of the requested shards. Without a clock, only counts are kept."""

    def __init__(self) -> None:
        self.reads = RecentLatencies()
        self.writes = RecentLatencies()
        self.turn_began_s = 0.0
        self.slow_before_s = -inf  # a request that was received before this time is slow
        self.slow: list[SlowRequest] = []
        self._waits: dict[tuple[ReplyRoute, int], str] = {}  # of the latest writes with an unusual wait, by their id
        self._reads_served = 0
        self._delayed_reads: dict[float, int] = {}  # number by the start of the turn that received them
        self._writes: dict[float, int] = {}

    @property
    def has_ended_requests(self) -> bool:
        """Whether a request that has waited was answered since `end_turn`."""
        return bool(self._writes or self._delayed_reads or self.slow)

    def delayed_read(self, received_s: float) -> None:
        """Count a read that an earlier turn received."""
        self._delayed_reads[received_s] = self._delayed_reads.get(received_s, 0) + 1

    def note_wait(self, write: PendingWrite, cause: str) -> None:
        """Note what a write waits for, in case that it becomes slow."""
        self._waits[write.route, write.group.id] = cause
        if len(self._waits) > _WAITS_MAX:
            self._waits = dict(list(self._waits.items())[_WAITS_MAX // 2 :])

    def add_slow_write(self, write: PendingWrite, reply: GroupReply) -> None:
        """Record a slow write that is answered in this turn."""
        cause = self._waits.pop((write.route, write.group.id), COMMIT)
        self._add_slow(self.turn_began_s - write.received_s, write.route, write.group, _outcome(reply), cause)

    def add_slow_read(self, read: PendingRead, refusal: Rejected | None) -> None:
        """Record a read that has waited long for its read-index round."""
        self._add_slow(self.turn_began_s - read.received_s, read.route, read.group, _outcome(refusal), "majority")

    def add_delayed(self, seconds: float, route: ReplyRoute, group: Group, outcome: str) -> None:
        """Record a request whose wait for a rate limit ends in this turn, if that has made it slow."""
        if self.turn_began_s - seconds < self.slow_before_s:
            self._add_slow(seconds, route, group, outcome, "rate_limit")

    def _add_slow(self, seconds: float, route: ReplyRoute, group: Group, outcome: str, cause: str) -> None:
        if len(self.slow) < _SLOW_MAX:
            self.slow.append(SlowRequest(seconds, type(group).__name__, group.shard, outcome, route, cause))

    def applied(self, received_s: float, count: int) -> None:
        """Count the request groups of one entry, which is applied in this turn."""
        self._writes[received_s] = self._writes.get(received_s, 0) + count

    def end_turn(self, now_s: float, reads_served: int) -> None:
        """Record the latencies of the requests that this turn has answered. Call it after the replies are sent.

        `reads_served` counts since the start of the process.
        """
        reads, self._reads_served = reads_served - self._reads_served, reads_served
        if self._delayed_reads:
            reads -= sum(self._delayed_reads.values())
            _add(self.reads, self._delayed_reads, now_s)
        if reads > 0:
            self.reads.total.add(now_s - self.turn_began_s, reads)
        if self._writes:
            _add(self.writes, self._writes, now_s)


def _outcome(reply: GroupReply | None) -> str:
    return Reason(reply.reason).name.lower() if isinstance(reply, Rejected) else "ok"


def _add(latencies: RecentLatencies, counts: dict[float, int], now_s: float) -> None:
    for received_s, count in counts.items():
        latencies.total.add(now_s - received_s, count)
    counts.clear()
