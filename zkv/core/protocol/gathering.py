"""Messages about gathered leaders (rule 59). Protocol version 4."""

from typing import Annotated

from msgspec import Meta

from zkv.core.message import Message
from zkv.ids import NodeId

Cores = Annotated[float, Meta(ge=0, le=1_000_000)]


class CpuReport(Message, tag=170, frozen=True, gc=False):
    """Node to coordinator: its CPU use since the last sample. Times are in cores: seconds per second.

    Nodes with the same `machine` run on the same `cores`, of which no process uses `free`. The node has run for `used`,
    and has been `waiting` for a core. `requests`: per second, as a leader. `can_lead` False: it stops, or its disk is
    full or slow.
    """

    node: NodeId
    machine: int
    cores: Cores
    free: Cores
    used: Cores
    waiting: Cores
    requests: int
    can_lead: bool = True


class SetGathering(Message, tag=171, frozen=True, gc=False):
    """Client to coordinator: set whether the leaders of nodes that compete for cores move to one of them."""

    id: int
    is_on: bool
