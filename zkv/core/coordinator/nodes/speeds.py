"""Decides which nodes have a disk or links so much slower than the others that they should not lead.

A node without leaders has less work, so it can seem to have recovered. Therefore it must stay below half of the limit
for RECOVERY_MS, and that time doubles with each relapse. Nothing is stored: a new coordinator decides again.
"""

from dataclasses import dataclass
from statistics import median
from typing import Final

from zkv.core.log_lines import warning
from zkv.core.protocol.leaders import FAST_REPORT_MS, SpeedReport
from zkv.core.slow_nodes import FACTOR, SLOW_LEADER_MS, Slowness
from zkv.ids import NodeId

SLOW_REPORTS: Final = 4  # in a row
# Leaders may return to a node that has been fast for this long. Meanwhile it keeps its votes, and can be elected.
RECOVERY_MS: Final = 30_000
_RECOVERY_MS_MAX: Final = 32 * RECOVERY_MS  # a node that is slow again within twice this time has a relapse
_VALID_MS: Final = 3 * FAST_REPORT_MS  # of a measurement; an idle node tests its disk more often


@dataclass(slots=True)
class _Part:
    """The disk or the links of one node."""

    took_ms: float = 0.0
    measured_ms: int = 0
    slow_reports: int = 0
    slowness: Slowness | None = None  # the last measurement above the limit, until the part has recovered
    fast_since_ms: int | None = None
    recovery_ms: int = RECOVERY_MS
    relapse_until_ms: int = 0

    def judge(self, found: Slowness, limit_ms: float, now_ms: int) -> None:
        """Update `slowness` by one measurement."""
        self.slow_reports = self.slow_reports + 1 if found.node_ms >= limit_ms else 0
        if self.slow_reports >= SLOW_REPORTS:
            if self.slowness is None:
                is_relapse = now_ms < self.relapse_until_ms
                self.recovery_ms = min(2 * self.recovery_ms, _RECOVERY_MS_MAX) if is_relapse else RECOVERY_MS
            self.slowness = found
        if found.node_ms >= limit_ms / 2:
            self.fast_since_ms = None
        elif self.fast_since_ms is None:
            self.fast_since_ms = now_ms
        elif self.slowness is not None and now_ms - self.fast_since_ms >= self.recovery_ms:
            self.slowness, self.relapse_until_ms = None, now_ms + 2 * _RECOVERY_MS_MAX


class NodeSpeeds:
    """Compares each report of a node with the latest ones of the others.

    `slow` has the slow nodes for the reasons "disk" and "network". It is replaced when it changes, and never modified.
    """

    def __init__(self) -> None:
        self._parts: dict[str, dict[NodeId, _Part]] = {"network": {}, "disk": {}}
        self.slow: dict[str, frozenset[NodeId]] = {reason: frozenset() for reason in self._parts}
        self._events: list[str] = []

    def record(self, report: SpeedReport, now_ms: int) -> None:
        """Judge the times that the node has measured. A missing time changes nothing."""
        node = report.node
        for reason, took_ms in (("disk", report.flush_ms), ("network", report.round_trip_ms)):
            if took_ms is None:
                continue
            part, parts = self._parts[reason].setdefault(node, _Part()), self._parts[reason].values()
            part.took_ms, part.measured_ms = took_ms, now_ms
            if others := [one.took_ms for one in parts if one is not part and now_ms - one.measured_ms <= _VALID_MS]:
                found = Slowness(reason, took_ms, median(others))
                # A process that waits for the CPU measures that wait in its other times too.
                part.judge(found, FACTOR * (found.others_ms + (report.loop_delay_ms or 0)) + SLOW_LEADER_MS, now_ms)
            if (part.slowness is not None) != (node in self.slow[reason]):
                self.slow = self.slow | {reason: self.slow[reason] ^ {node}}
                what = f"the {reason} of {node}"
                self._events.append(
                    warning(f"{what} is too slow for leaders") if part.slowness else f"{what} has recovered"
                )

    def forget(self, node: NodeId) -> None:
        """Forget a node that has left the cluster."""
        for parts in self._parts.values():
            parts.pop(node, None)
        self.slow = {reason: nodes - {node} for reason, nodes in self.slow.items()}

    def drain_events(self) -> list[str]:
        """Return the log lines since the last call."""
        events, self._events = self._events, []
        return events

    def statistics(self) -> dict[NodeId, dict[str, object]]:
        """Return why each slow node is slow, and for how long it must be fast. A slow disk hides slow links."""
        return {
            node: {**part.slowness._asdict(), "recovery_ms": part.recovery_ms}
            for parts in self._parts.values()
            for node, part in parts.items()
            if part.slowness is not None
        }
