"""Decides the cluster's time of day for commit times, from the clocks in the nodes' heartbeats (rule 98)."""

from collections.abc import Mapping
from itertools import pairwise
from math import isfinite
from typing import Final

from zkv.core.cluster_clock import TOLERANCE_S, Reading
from zkv.core.commit_times import later_by, wall_ms_at
from zkv.core.shardmap.messages import NodeInfo, NodeState
from zkv.ids import NodeId

_DECIDE_MS: Final = 200
_AHEAD_MS: Final = 1_000  # a new leader's times can be half as far ahead of the time of day
_SLOWDOWN: Final = 2  # of times that are further ahead
_COORDINATOR: Final = NodeId("")


class TimeOfDay:
    """The median of the machines' clocks, and the `highest` commit time, which all nodes follow.

    Each clock is kept as its offset from the coordinator's monotonic clock. So a node that is down keeps its vote.
    """

    def __init__(self) -> None:
        self.highest = 0
        self._clocks: dict[NodeId, tuple[str, int]] = {}  # machine and offset, the latest reading last
        self._offset_ms: int | None = None
        self._decide_at_ms = 0
        self._advanced_ms: int | None = None  # set while `highest` is ahead of the time of day

    def record(self, node: NodeId, reading: Reading | None, now_ms: int) -> None:
        """Note what a node's clock shows now."""
        if reading is not None and isfinite(reading.wall_s):
            self._clocks.pop(node, None)
            self._clocks[node] = (reading.machine, int(reading.wall_s * 1_000) - now_ms)

    def follow(self, time: int, now_ms: int) -> None:
        """Raise `highest` to a node's time. While it is ahead of the time of day, also advance it at half speed.

        Shards and gateways count seconds of commit time. So it must not stand still after a correction of the clocks.
        """
        if self._advanced_ms is not None and (step_ms := (now_ms - self._advanced_ms) // _SLOWDOWN) > 0:
            self.highest = later_by(self.highest, step_ms)
            self._advanced_ms += step_ms * _SLOWDOWN
        self.highest = max(self.highest, time)
        if not 0 < self.wall_ms(now_ms) < wall_ms_at(self.highest) - _AHEAD_MS:
            self._advanced_ms = None
        elif self._advanced_ms is None:
            self._advanced_ms = now_ms

    def is_due(self, now_ms: int) -> bool:
        """Whether `decide` should be called."""
        return bool(self._clocks) and now_ms >= self._decide_at_ms

    def decide(self, own: Reading | None, nodes: Mapping[NodeId, NodeInfo], now_ms: int) -> None:
        """Take the median, once two machines agree or all hosts have reported.

        Of two middle clocks, the one nearer to the time so far counts. At first the earlier one does, because commit
        times cannot go back.
        """
        self._clocks = {node: clock for node, clock in self._clocks.items() if node in nodes}
        self.record(_COORDINATOR, own, now_ms)
        offsets = sorted(dict(self._clocks.values()).values())
        two_agree = any(later - earlier <= TOLERANCE_S * 1_000 for earlier, later in pairwise(offsets))
        if not offsets or not (two_agree or self._has_all_hosts(nodes)):
            return
        low, high = offsets[(len(offsets) - 1) // 2], offsets[len(offsets) // 2]
        self._offset_ms = high if self._offset_ms is not None and 2 * self._offset_ms > low + high else low
        self._decide_at_ms = now_ms + _DECIDE_MS

    def wall_ms(self, now_ms: int) -> int:
        """Return the milliseconds since 1970, or 0 if too few clocks are known."""
        return 0 if self._offset_ms is None else now_ms + self._offset_ms

    def _has_all_hosts(self, nodes: Mapping[NodeId, NodeInfo]) -> bool:
        hosts = {node: info.address.rsplit(":", 1)[0] for node, info in nodes.items() if info.state != NodeState.DOWN}
        return {host for node, host in hosts.items() if node in self._clocks} == set(hosts.values())
