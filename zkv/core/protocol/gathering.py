"""Messages about gathered leaders (rule 59)."""

from typing import Annotated

from msgspec import Meta

from zkv.core.message import Report
from zkv.ids import NodeId

Cores = Annotated[float, Meta(ge=0, le=1_000_000)]


class CpuReport(Report, tag=170, frozen=True, gc=False):
    """Node to coordinator: its CPU use since the last sample. All CPU figures are in cores: seconds per second.

    Nodes with the same `machine` share the same `cores`, of which `free` are idle. The node has run for `used`, and has
    waited for a core for `waiting`. `requests` is what it has served per second. `can_lead` is False if the node is
    stopping, or if its disk is full or slow.
    """

    node: NodeId
    machine: int
    cores: Cores
    free: Cores
    used: Cores
    waiting: Cores
    requests: int
    can_lead: bool = True
