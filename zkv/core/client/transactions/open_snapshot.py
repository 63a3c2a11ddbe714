"""A consistent snapshot that is open. The client refers to it weakly, to notice that the caller has dropped it."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shard.read_views.spares import PinnedState
from zkv.core.shardmap.messages import TableInfo
from zkv.ids import NodeId, ShardId, TableId


class ShardPin(NamedTuple):
    """The rows of one shard of a snapshot. `node` has them, even if another node leads the shard by now."""

    info: ShardDescriptor
    node: NodeId


class PinCopies(NamedTuple):
    """The nodes that may have pinned one shard, first its leader, and the state that the leader has reported."""

    nodes: tuple[NodeId, ...]
    state: PinnedState | None


class ShardPosition(NamedTuple):
    """Where one shard stands at a point of a continuous backup.

    `start` is its first partition key, and `counter` its version counter. `deciding` has the tables of the commit
    shards of its prepared writes. `clock_ms` is the shard clock, or None if the reply has none. For
    `is_whole` and `has_old_records`, see ChangesPinned.
    """

    start: bytes
    counter: int
    is_whole: bool
    has_old_records: bool = False
    deciding: tuple[TableId, ...] = ()
    range_version: int = 0
    clock_ms: int | None = None


@dataclass(frozen=True, eq=False)
class OpenSnapshot:
    """A snapshot that can be read. The client renews it as long as this object exists.

    `tables` has each table with its shards in order. No row has a higher version than `newest`. After a PointRequest,
    `positions` has the position of each of these shards, by table. `with_spares` has the shards for which a follower
    has confirmed a pin too. `copies` lets another client read from the followers; see JoinRequest.
    """

    number: int
    tables: Mapping[str, tuple[TableInfo, tuple[ShardPin, ...]]]
    newest: int
    positions: Mapping[TableId, tuple[ShardPosition, ...]] = field(default_factory=dict)
    with_spares: frozenset[ShardId] = frozenset()
    copies: Mapping[ShardId, PinCopies] = field(default_factory=dict)
