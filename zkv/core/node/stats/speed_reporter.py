"""Reports the speed of a node's disk and links. The coordinator decides by it whether the node should lead."""

from collections.abc import Callable
from typing import Final

from zkv.core.node.node import Node
from zkv.core.protocol.leaders import FAST_REPORT_MS, SPEED_REPORT_MS, SpeedReport
from zkv.core.slow_nodes import SLOW_LEADER_MS, NodeSpeed

_UNKNOWN: Final = NodeSpeed(None, None, None)


class SpeedReporter:
    """The process owns this, because only it can `measure` the times since the last call."""

    def __init__(self, node: Node, measure: Callable[[], NodeSpeed]) -> None:
        self._node = node
        self._measure = measure
        self._trips_ms = [0]
        self._unsent = _UNKNOWN  # the latest times since the last report
        self._measure_at_ms = self._report_at_ms = self._frequent_until_ms = 0

    def due(self) -> list[SpeedReport]:
        """Return a report if one is due and the coordinator can read it. Reports coincide with heartbeats."""
        node, now_ms = self._node, self._node.host.now_ms
        if not node.registration.registered:  # the next coordinator needs times for its comparisons
            self._report_at_ms = 0
        if now_ms < self._measure_at_ms:
            return []
        now_ms -= now_ms % SPEED_REPORT_MS
        self._measure_at_ms = now_ms + SPEED_REPORT_MS
        pairs = zip(self._measure(), self._unsent, strict=True)
        speed = self._unsent = NodeSpeed(*[old if new is None else new for new, old in pairs])
        if speed.round_trip_ms is not None:  # one late measurement, as after a pause, is no distance
            self._trips_ms = [*self._trips_ms[-2:], int(speed.round_trip_ms)]
            node.host.distance_ms = min(self._trips_ms)
        if max(speed.flush_ms or 0.0, speed.round_trip_ms or 0.0) >= SLOW_LEADER_MS / 2:
            self._frequent_until_ms = now_ms + FAST_REPORT_MS
        if not node.registration.registered or self._frequent_until_ms <= now_ms < self._report_at_ms:
            return []
        self._unsent, self._report_at_ms = _UNKNOWN, now_ms + FAST_REPORT_MS
        return [SpeedReport(node.identity.node, *speed)]
