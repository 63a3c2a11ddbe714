"""What a node gets from its process in each turn, and what it returns."""

from dataclasses import dataclass, field
from typing import NamedTuple

from zkv.core.message import Message
from zkv.core.multiraft.turn_state import Effects
from zkv.core.shard.sessions import BIRTH_BYTES


class NodeConditions(NamedTuple):
    """The state of the process at the start of a turn."""

    client_id_birth_max: bytes = b"\xff" * BIRTH_BYTES  # a client id with a later timestamp is refused
    engine_backlogged: bool = False  # incoming snapshots get no credit, so that memory is bounded
    write_stalled: bool = False  # the engine cannot keep up: client writes are refused
    snapshots_paused: bool = False  # send no snapshot chunks in this turn: other work needs the processor
    refuses_snapshots: bool = False  # incoming snapshots would take the space that frees a full disk (rule 6)
    compactions_lag: bool = False  # bulk writes wait, here and at the leaders of this node's replicas
    is_disk_low: bool = False  # or full: a repair keeps no second copy of rows (rule 77)


@dataclass(slots=True)
class Turn:
    """What the process must write, send and log after a turn. `turn._end_turn` decides the order."""

    effects: Effects
    answers: list[tuple[bytes, Message]] = field(default_factory=list)  # to clients of this node, by routing id
    coordinator: list[Message] = field(default_factory=list)  # to the coordinator
    events: list[str] = field(default_factory=list)  # log lines
    stop: str = ""  # why this process must end; "" to continue
    is_map_new: bool = False  # the shard map or the cluster's id may have changed
