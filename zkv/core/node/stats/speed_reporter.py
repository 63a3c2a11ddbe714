"""Reports the speed of a node's disk and links. The coordinator decides by it whether the node should lead."""

from collections.abc import Callable

from zkv.core.node.node import Node
from zkv.core.protocol.features import SPEED_REPORTS
from zkv.core.protocol.leaders import SPEED_REPORT_MS, SpeedReport
from zkv.core.slow_nodes import NodeSpeed


class SpeedReporter:
    """The process owns this, because only it can `measure` the times since the last report."""

    def __init__(self, node: Node, measure: Callable[[], NodeSpeed]) -> None:
        self._node = node
        self._measure = measure
        self._due_ms = 0

    def due(self) -> list[SpeedReport]:
        """Return a report if one is due and the coordinator can read it."""
        node = self._node
        if node.host.now_ms < self._due_ms:
            return []
        self._due_ms, speed = node.host.now_ms + SPEED_REPORT_MS, self._measure()
        is_read = node.registration.registered and node.quotas.coordinator_protocol >= SPEED_REPORTS.since
        return [SpeedReport(node.identity.node, *speed)] if is_read else []
