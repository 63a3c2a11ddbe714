"""The shard map: tables, nodes and shards. Each change has the next version."""

from enum import IntEnum
from typing import Annotated, Any

from msgspec import Meta
from msgspec.structs import astuple

from zkv import limits
from zkv.core.message import Message
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shard.roles import NO_ROLE, ShardRole
from zkv.core.shardmap import creation_options
from zkv.ids import NodeId, ShardId, TableId

_NAME = r"\A[A-Za-z0-9_.\-]+\n?\Z"  # stored names can end with a line end; see `require_one_line`
Name = Annotated[str, Meta(min_length=1, max_length=limits.TABLE_NAME_CHARACTERS_MAX, pattern=_NAME)]
Address = Annotated[str, Meta(min_length=3, max_length=256)]  # HOST:PORT


class Partitioner(IntEnum):
    """How keys become partition keys. The number is the wire format."""

    HASH = 0
    RANGE = 1


class NodeState(IntEnum):
    """Whether a node is up or down, as the coordinator concludes from heartbeats and the reports of peers."""

    UP = 0
    DOWN = 1


class NodeAdminState(IntEnum):
    """State of a node as set by the operator. The number is the wire format."""

    SERVING = 0
    DRAINING = 1  # its replicas move to other nodes; it serves them until then
    REMOVED = 2  # removed for good; it leaves the map once no shard has a member on it


class TableInfo(Message, frozen=True, gc=False):
    """A named table. `nonce` is chosen by the client that creates it, so that its retry is recognised."""

    table: TableId
    name: Name
    partitioner: Partitioner
    replicas: int
    nonce: int = 0

    @property
    def delimiter(self) -> bytes:
        """The byte that ends the common part of a key group; b"": the table has no key groups."""
        return creation_options.delimiter_of(self.nonce)

    @property
    def replicas_grow(self) -> bool:
        """Whether the table gets more replicas as nodes join."""
        return creation_options.replicas_grow(self.nonce)


class NodeInfo(Message, frozen=True, gc=False):
    """A node. `incarnation` names its data directory, `weight` its share of the data, `zone` its failure domain.

    `replacement`: the node that gets the replicas of a leaving node; "": any node with room. `fixed_weight`,
    `fixed_zone`: set by an operator; values that the node reports are ignored.
    """

    node: NodeId
    address: Address
    incarnation: int
    state: NodeState = NodeState.UP
    zone: str = ""
    weight: float = 1.0
    admin_state: NodeAdminState = NodeAdminState.SERVING
    replacement: NodeId = NodeId("")
    fixed_weight: bool = False
    fixed_zone: bool = False

    @property
    def accepts_replicas(self) -> bool:
        """Whether the node may get replicas: it is up, and neither being drained nor removed."""
        return self.state == NodeState.UP and self.admin_state == NodeAdminState.SERVING


class ClusterSettings(Message, frozen=True, gc=False):
    """Settings of automatic changes to the cluster."""

    balance: bool = True  # move replicas to new nodes
    grace_ms: int = 60_000  # how long a node may be down before its replicas are rebuilt elsewhere
    moves_per_node: int = 1  # replicas that may move to or from a node at a time
    bytes_per_s: int = 64 * 1024 * 1024  # limit for snapshots sent by each node; 0: no limit


class MapDelta(Message, tag=30, frozen=True, gc=False):
    """The changes from `version` - 1 to `version`. Published only once they are durable (rule 24).

    `incarnation` names the coordinator group. Versions of two incarnations are not comparable.
    """

    incarnation: int
    version: int
    tables: tuple[TableInfo, ...] = ()
    nodes: tuple[NodeInfo, ...] = ()
    shards: tuple[ShardDescriptor, ...] = ()
    dropped_tables: tuple[TableId, ...] = ()
    dropped_nodes: tuple[NodeId, ...] = ()
    dropped_shards: tuple[ShardId, ...] = ()
    tuning: ClusterSettings | None = None


class MapSnapshot(Message, tag=31, frozen=True, gc=False):
    """The whole map at `version`. `coordinators` are the addresses for requests, `publishers` those of broadcasts."""

    incarnation: int
    version: int
    cluster: int
    coordinators: tuple[str, ...]
    publishers: tuple[str, ...]
    tables: tuple[TableInfo, ...]
    nodes: tuple[NodeInfo, ...]
    shards: tuple[ShardDescriptor, ...]
    tuning: ClusterSettings = ClusterSettings()


class FinishingDelta(MapDelta, tag=34, frozen=True, gc=False):
    """The delta that raises the finished protocol (rule 28) or changes the role of the cluster (rule 120).

    An older client drops it, and then requests the map.
    """

    finished: int = 0
    role: ShardRole = NO_ROLE


class FinishedSnapshot(MapSnapshot, tag=35, frozen=True, gc=False):
    """A map with its finished protocol: the last one for which `zkv upgrade finish` has run, or the cluster's first."""

    finished: int = 0
    role: ShardRole = NO_ROLE


AnyDelta = MapDelta | FinishingDelta
AnySnapshot = MapSnapshot | FinishedSnapshot


def finished_in(part: MapDelta | MapSnapshot) -> int:
    """Return the finished protocol that a map or a delta states. 0: it states none, which means unfinished."""
    return part.finished if isinstance(part, FinishingDelta | FinishedSnapshot) else 0


def role_in(part: MapDelta | MapSnapshot) -> ShardRole:
    """Return the role that a map or a delta states, or NO_ROLE."""
    return part.role if isinstance(part, FinishingDelta | FinishedSnapshot) else NO_ROLE


def finishing(delta: MapDelta, finished: int, role: ShardRole = NO_ROLE) -> MapDelta:
    """Return a plain delta with this finished protocol and role, or unchanged for 0."""
    fields: tuple[Any, ...] = (*astuple(delta), finished, role)
    return FinishingDelta(*fields) if finished else delta


def with_finished(snapshot: MapSnapshot, finished: int, role: ShardRole = NO_ROLE) -> MapSnapshot:
    """Return the map with this finished protocol and role. With 0, the last release can decode the result."""
    fields = astuple(snapshot)[: len(MapSnapshot.__struct_fields__)]
    with_number: tuple[Any, ...] = (*fields, finished, role)
    return FinishedSnapshot(*with_number) if finished else MapSnapshot(*fields)


class MapVersion(Message, tag=32, frozen=True, gc=False):
    """Broadcast on each subscription and while nothing changes. A receiver with an older map has missed a delta."""

    incarnation: int
    version: int


class CoordinatorAddresses(Message, tag=33, frozen=True, gc=False):
    """The addresses of the coordinators as of this map version.

    It is broadcast after each MapVersion if the cluster has several coordinators.
    """

    incarnation: int
    version: int
    coordinators: tuple[Address, ...]
    publishers: tuple[Address, ...]
