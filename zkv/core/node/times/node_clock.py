"""The hybrid logical clock of a node: the cluster's time of day, or the highest time that the node has seen."""

from collections.abc import Callable
from typing import Final

from zkv import limits
from zkv.core.cluster_clock import Reading
from zkv.core.commit_times import later_by, time_at
from zkv.core.protocol.messages import HeartbeatAck
from zkv.ids import NodeId

AHEAD_MS_MAX: Final = 60_000  # a client's time is ignored if it is further ahead of the cluster's time of day
# If the cluster's times are further ahead already, a client may exceed them by this much. It is less than the interval
# of heartbeats, so no client can make them run away.
_EXCESS_MS_MAX: Final = 100
_PEER_EXCESS_MS_MAX: Final = 5  # the same for the time of a peer, which is asked more often
_ROUTES_MAX: Final = 40_000
_LAST_SWEEP: Final = (NodeId(""), b"last sweep")  # in `read_times`, the routes before it are silent since then


class NodeClock:
    """The time that a node puts into log entries and replies. One wrong clock does not change it (rule 98).

    - `highest` never falls. No commit that the node has applied is later.
    - `unpromised` is the highest read time that a shard could not promise. Replies pass it on (rule 96).
    - `is_agreed`: the coordinator's last reply had a time.
    - `asked` is the number of the last heartbeat, and `answered` that of the last one whose reply had a time.
    - `read_times` has the connections whose clients know commit times, each with the time that its reads must reach.

    The node sets `read_own`, which reads the machine's clock.
    """

    def __init__(self) -> None:
        self.highest = 0
        self.unpromised = 0
        self.is_agreed = False
        self.asked = self.answered = 0
        self.read_times: dict[tuple[NodeId, bytes], int] = {}
        self.read_own: Callable[[], Reading | None] = lambda: None
        self.wall_ms = 0  # the cluster's time of day at the last `advance`; 0: the node has not learnt it yet
        self._offset_ms: int | None = None
        self._cluster_highest = self._peer_limit = 0
        self._sweep_at_ms = 0
        self._ignored: dict[tuple[NodeId, bytes], int] = {}  # by connection, a read time that was too far ahead

    def on_heartbeat_ack(self, ack: HeartbeatAck, now_ms: int) -> None:
        """Take the cluster's time of day and its highest time from the coordinator."""
        self.is_agreed = ack.wall_ms > 0
        if self.is_agreed:
            self.answered = ack.number
            self._cluster_highest, self._peer_limit = ack.time, 0
            self.follow(ack.time)
            self.set_time_of_day(ack.wall_ms, now_ms)
        if now_ms >= self._sweep_at_ms:
            self._sweep_at_ms = now_ms + limits.DEADLINE_MS_MAX
            self._forget_silent_routes()

    def set_time_of_day(self, wall_ms: int, now_ms: int) -> None:
        """Continue from this time of day by the monotonic clock."""
        self._offset_ms = wall_ms - now_ms
        self.advance(now_ms)

    def advance(self, now_ms: int) -> int:
        """Follow the cluster's time of day, and return `highest`."""
        if self._offset_ms is not None and self.wall_ms != now_ms + self._offset_ms:
            self.wall_ms = now_ms + self._offset_ms
            self.follow(time_at(self.wall_ms))
        return self.highest

    def follow(self, time: int) -> None:
        """Follow a time that comes from a node or a coordinator."""
        self.highest = max(self.highest, time)

    def follow_peer(self, time: int, wall_ms: int) -> None:
        """Follow a peer's time. Until the next heartbeat, also accept the times that this peer will give to clients."""
        self.follow(time)
        self._peer_limit = max(self._peer_limit, time_at(wall_ms + AHEAD_MS_MAX), later_by(time, _PEER_EXCESS_MS_MAX))

    def note_unpromised(self, time: int) -> None:
        """Note that a read with this read time may have missed an earlier commit."""
        self.unpromised = max(self.unpromised, time)

    def on_request(self, route: tuple[NodeId, bytes], time: int, read_time: int) -> None:
        """Note the times in a client's frame."""
        if time > self.highest and time <= self._limit():
            self.highest = time
        if read_time > self.highest:
            if read_time <= self._limit():
                self.highest = read_time
            else:
                self._ignored[route] = read_time
        routes = self.read_times
        if routes.pop(route, None) is None and len(routes) >= _ROUTES_MAX:
            del routes[next(iter(routes))]  # it is silent for the longest time
        routes[route] = read_time

    def take_unpromised(self, route: tuple[NodeId, bytes]) -> int:
        """Return `unpromised` for the next reply to an own client. Only that client learns of an ignored time."""
        if route not in self._ignored:
            return self.unpromised
        return max(self.unpromised, min(self._ignored.pop(route), self.read_times[route]))

    def read_time(self, route: tuple[NodeId, bytes]) -> int:
        """Return the time up to which the reads of this connection must see all commits, or 0."""
        return min(self.read_times.get(route, 0), self.highest)

    def _forget_silent_routes(self) -> None:
        """Forget the connections whose requests have all timed out. A node does not learn that one has closed."""
        routes = list(self.read_times)
        first = routes.index(_LAST_SWEEP) + 1 if _LAST_SWEEP in self.read_times else 0
        self.read_times = {route: self.read_times[route] for route in routes[first:]}
        self.read_times[_LAST_SWEEP] = 0
        self._ignored = {route: time for route, time in self._ignored.items() if route in self.read_times}

    def _limit(self) -> int:
        wall_ms = self.wall_ms
        if not wall_ms and (own := self.read_own()) is not None:
            wall_ms = int(own.wall_s * 1_000)
        return max(time_at(wall_ms + AHEAD_MS_MAX), later_by(self._cluster_highest, _EXCESS_MS_MAX), self._peer_limit)
