"""Messages that decide which nodes should lead."""

from typing import Final

from zkv.core.message import Message, Report
from zkv.core.shardmap.messages import Name
from zkv.ids import NodeId

SPEED_REPORT_MS: Final = 2_000
FAST_REPORT_MS: Final = 8_000  # the interval of a node whose times are too short for any limit


class SpeedReport(Report, tag=172, frozen=True, gc=False):
    """Node to coordinator, every SPEED_REPORT_MS: its `NodeSpeed` since its last report."""

    node: NodeId
    loop_delay_ms: float | None
    flush_ms: float | None
    round_trip_ms: float | None


class SetLeaderZone(Message, tag=173, frozen=True, gc=False):
    """Client to coordinator: set the zone that the table with this name prefers for its leaders. "": none."""

    id: int
    name: Name
    zone: str
