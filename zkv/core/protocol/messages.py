"""Messages between clients, nodes and coordinators, except shard requests.

A coordinator replies on its ROUTER. A node sends to it over one DEALER. The broadcast carries MapDelta and MapVersion.
"""

from typing import Annotated, Literal

from msgspec import Meta

from zkv import limits
from zkv.core.cluster_clock import Reading
from zkv.core.commit_times import Time
from zkv.core.message import Message, Report
from zkv.core.protocol.roles import ApplyRole
from zkv.core.raft.messages import Member
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shard.merge.entries import Merge
from zkv.core.shard.split import Split
from zkv.core.shardmap import creation_options
from zkv.core.shardmap.messages import Address, AnySnapshot, MapSnapshot, MapVersion, Name, Partitioner, with_finished
from zkv.ids import NodeId, ReplicaId, ShardId, TableId

DAMAGED_ROWS = -2  # in place of a number of rows, marks a damaged replica; see ShardReport
READS_FINISHED = 2**48  # a client adds it to the id of a MapRequest; see `features.FINISHED_IN_MAP`


class Hello(Message, tag=40, frozen=True, gc=False):
    """First message of a client to a node or a coordinator. `cluster` 0: not known yet."""

    id: int
    protocol: int
    cluster: int


class Welcome(Message, tag=41, frozen=True, gc=False):
    """Reply to Hello. `node` is the id of the replying process, `role` is "node" or "coordinator"."""

    id: int
    protocol: int
    cluster: int
    node: str
    role: str
    map_version: int


class MapRequest(Message, tag=42, frozen=True, gc=False):
    """Client to a coordinator or a node: request the whole map.

    A coordinator that has lost its map also sends it to the nodes.
    """

    id: int


class MapAnswer(Message, tag=43, frozen=True, gc=False):
    """The whole map as the replying process has it."""

    id: int
    map: AnySnapshot


def answer_with_map(request: int, snapshot: MapSnapshot) -> MapAnswer:
    """Return the reply to a MapRequest, in a form that its sender can decode. A server's request has the id 0."""
    return MapAnswer(request, with_finished(snapshot, 0) if 0 < request < READS_FINISHED else snapshot)


class RecoverMap(Message, tag=90, frozen=True, gc=False):
    """Client to a coordinator without a map: rebuild the map of `cluster` from the nodes that have registered.

    What is missing is left out, or stays in the map as down.
    """

    id: int
    cluster: Annotated[int, Meta(ge=1)]


class CreateTable(Message, tag=44, frozen=True, gc=False):
    """Client to coordinator: create a table. Idempotent by `nonce`.

    `shards` 0: the default number. `splits`: the keys between the first shards, for range tables only.
    """

    id: int
    nonce: int
    name: Name
    partitioner: Partitioner
    replicas: Annotated[int, Meta(ge=1, le=limits.REPLICAS_MAX)]
    shards: Annotated[int, Meta(ge=0, le=limits.SHARDS_PER_TABLE_MAX)]
    splits: tuple[bytes, ...] = ()

    @property
    def delimiter(self) -> bytes:
        """The byte that ends the common part of a key group; b"" if the table has no key groups."""
        return creation_options.delimiter_of(self.nonce)

    @property
    def replicas_grow(self) -> bool:
        """Whether the table gets more replicas as nodes join."""
        return creation_options.replicas_grow(self.nonce)


class DropTable(Message, tag=45, frozen=True, gc=False):
    """Client to coordinator: drop the table and its rows."""

    id: int
    name: Name


class DropTableById(DropTable, tag=108, frozen=True, gc=False):
    """Drop the table only if it has this id, so that a retry cannot drop a later table of that name.

    `table_id` 0: drop nothing; the reply names a map version that has the id.
    """

    table_id: TableId


class AdminOk(Message, tag=46, frozen=True, gc=False):
    """An admin request succeeded. `version` is the coordinator's map version, which shows any committed change."""

    id: int
    version: int


class AdminError(Message, tag=47, frozen=True, gc=False):
    """An admin request failed. `error` names a class of zkv.errors, `what` is the start of its text."""

    id: int
    error: str
    what: str
    effect: int


class StatsRequest(Message, tag=48, frozen=True, gc=False):
    """Client to a node or a coordinator: request its metrics."""

    id: int


class ClockRequest(StatsRequest, tag=190, frozen=True, gc=False):
    """Client to a node or a coordinator: request only the metric `clock`, its time of day."""


class LossRequest(StatsRequest, tag=249, frozen=True, gc=False):
    """Client to a node: request only the metric `losses`, what its damaged replicas have given up.

    "accept" also makes its damaged replica of `shard` the only member. The client repeats that until the map has the
    membership `version`. "promote" does the same for a sound replica that finds no leader.
    "forget" deletes the loss with this shard and version.
    """

    action: Literal["list", "accept", "promote", "forget"] = "list"
    shard: Annotated[ShardId, Meta(ge=0)] = ShardId(0)
    version: Annotated[int, Meta(ge=0)] = 0


class StatusAnswer(Message, tag=49, frozen=True, gc=False):
    """Metrics by name: a msgpack map of str -> int | float | str | map | list. For people and tests, without schema."""

    id: int
    metrics: bytes


class TransferLeader(Message, tag=50, frozen=True, gc=False):
    """Coordinator to the node that leads `shard`: transfer leadership to `target`."""

    shard: ShardId
    target: ReplicaId


class ChangeNode(Message, tag=51, frozen=True, gc=False):
    """Client to coordinator: change the state of a node. Done once the map shows it; replica moves follow.

    `action`: "drain" moves all replicas away, "undrain" ends that, "remove" removes a failed node for good. "replace"
    moves all replicas to `replacement`. "set" changes `weight`, unless 0, and `zone`, unless None. `plan`: the number
    of a PlanAnswer. If the basis of that plan has changed since, the request fails. 0: no check.
    """

    id: int
    node: NodeId
    action: Annotated[str, Meta(pattern=r"\A(drain|undrain|remove|replace|set)\Z")]
    replacement: NodeId = NodeId("")
    weight: float = 0.0
    zone: str | None = None
    plan: int = 0


class RecoverShard(Message, tag=92, frozen=True, gc=False):
    """Client to coordinator: continue a shard that lost a majority of its disks with the copy on `node`.

    The reply says whether the command was sent to the node. The client repeats the request until the map shows the
    result.
    """

    id: int
    shard: ShardId
    node: NodeId


class CancelOperator(Message, tag=52, frozen=True, gc=False):
    """Client to coordinator: cancel the operator and undo its changes. A repair cannot be cancelled.

    The reply follows once the cancellation is recorded. The shard decides splits and merges, so their cancellation may
    still come too late.
    """

    id: int
    operator: int


class SplitTable(Message, tag=57, frozen=True, gc=False):
    """Client to coordinator: split the shard that holds the key `at`, at that key; in a hash table at its slot."""

    id: int
    name: Name
    at: Annotated[bytes, Meta(min_length=1, max_length=limits.KEY_BYTES_MAX)]


class MergeTable(Message, tag=86, frozen=True, gc=False):
    """Client to coordinator: merge the shard that begins at the key `at`, or its slot, into the one before it."""

    id: int
    name: Name
    at: Annotated[bytes, Meta(min_length=1, max_length=limits.KEY_BYTES_MAX)]


class MoveReplica(Message, tag=94, frozen=True, gc=False):
    """Client to coordinator: move the shard's replica on `source` to `target`.

    Done once the move is planned. It then continues as an operator.
    """

    id: int
    shard: ShardId
    source: NodeId
    target: NodeId


class MoveLeadership(Message, tag=95, frozen=True, gc=False):
    """Client to coordinator: let the voter on `target` lead the shard. Done once the map shows it."""

    id: int
    shard: ShardId
    target: NodeId


class PlanRequest(Message, tag=54, frozen=True, gc=False):
    """Client to coordinator: which replicas would `change` move? Nothing is changed."""

    id: int
    change: ChangeNode


class PlannedMove(Message, frozen=True, gc=False):
    """One replica that would move. `target` "": no node can take it."""

    shard: ShardId
    source: NodeId
    target: NodeId
    why: str


class PlanAnswer(Message, tag=55, frozen=True, gc=False):
    """The replicas that the change would move now. `plan` identifies the basis of this plan, for ChangeNode."""

    id: int
    version: int
    plan: int
    moves: tuple[PlannedMove, ...]


class ShardReport(Report, frozen=True, gc=False):
    """The state of one replica, as its node sees it. `info` is its descriptor, with the leader and term known there."""

    replica: ReplicaId
    info: ShardDescriptor
    is_leader: bool
    applied: int
    rows: int  # -1: not counted yet; or DAMAGED_ROWS
    bytes: int
    matches: tuple[tuple[ReplicaId, int], ...] = ()  # of a leader: the last index that each member has
    last_index: int = 0

    @property
    def is_damaged(self) -> bool:
        """Whether the replica is damaged (rule 77)."""
        return self.rows == DAMAGED_ROWS


class Register(Message, tag=60, frozen=True, gc=False):
    """Node to coordinator, at start and after each loss of contact. `cluster` 0: a new data directory."""

    node: NodeId
    incarnation: int
    cluster: int
    address: Address
    zone: str
    weight: float
    protocol: int
    reports: tuple[ShardReport, ...]


class Registered(Message, tag=61, frozen=True, gc=False):
    """Coordinator to node: the registration is accepted. Contains the map and the addresses of its broadcasts."""

    cluster: int
    map: AnySnapshot
    protocol: int = 1


class RegisteredAgain(Message, tag=124, frozen=True, gc=False):
    """Like Registered, for a large map. A node without this version requests the map."""

    cluster: int
    map: MapVersion
    protocol: int


class RegisterRefused(Message, tag=62, frozen=True, gc=False):
    """Coordinator to node: the registration is refused. The node stops with the text `what`.

    Reasons include a wrong cluster or version, an id in use, a removed node and an invalid address. This message never
    changes, so that nodes of all versions understand it.
    """

    what: str


class NodeHeartbeat(Report, tag=63, frozen=True, gc=False):
    """Node to coordinator, every limits.REGISTER_MS. Contains reports that changed since the last acknowledged one."""

    node: NodeId
    incarnation: int
    number: int  # counts this node's messages; returned in HeartbeatAck
    reports: tuple[ShardReport, ...] = ()
    highest_version: int = 0  # only in a VersionedHeartbeat
    clock: Reading | None = None  # of the node's machine
    time: Time = 0  # the highest that the node has seen


class VersionedHeartbeat(NodeHeartbeat, tag=106, frozen=True, gc=False):
    """A heartbeat that also reports `highest_version`, as VersionedDeletion does.

    A node sends these after each registration until one is acknowledged, because the coordinator may have lost its map.
    """


_Key = bytes  # within the class below, `bytes` is a field, and annotations are evaluated there


class ShardStats(Report, frozen=True, gc=False):
    """Size and load of a shard, as last counted by its leader, with keys at which to split it.

    `size_split_key`: a partition key that halves the bytes. `bytes`: keys and values; -1: this range is not counted
    yet. `requests`: operations per second; -1: not known yet. `sampled`: operations with known keys; 0: too few.
    `load_split_key`: a border that lowers the work of the busier side; b"": no key does.
    `writes`: the part of `requests` that every replica applies; -1: not known.
    `writes_tenants`: writes of tenants are most of its work.
    """

    shard: ShardId
    range_version: int
    size_split_key: _Key
    bytes: int
    requests: int = -1
    sampled: int = 0
    load_split_key: _Key = b""
    writes: int = -1
    writes_tenants: bool = False


class ShardStatsReport(Report, tag=58, frozen=True, gc=False):
    """Node to coordinator, periodically: the size and load of each shard that it leads."""

    node: NodeId
    sizes: tuple[ShardStats, ...]


class StatsWithFastWrites(ShardStatsReport, tag=125, frozen=True, gc=False):
    """A ShardStatsReport that also names the shards that are written too fast for a copy to catch up."""

    too_fast: tuple[ShardId, ...]


class UnreachablePeers(Report, tag=91, frozen=True, gc=False):
    """Node to coordinator, every 2 s while there are any: the peers that acknowledge none of its messages.

    `hears` says whether the node has received anything from any peer lately.
    """

    node: NodeId
    peers: tuple[NodeId, ...]
    hears: bool


class HeartbeatAck(Report, tag=64, frozen=True, gc=False):
    """Coordinator to node: reports up to `number` are processed. `known` False: register again."""

    number: int
    known: bool
    wall_ms: int = 0  # the cluster's time of day; 0: it is not known, or a process does not know commit times
    time: Time = 0  # the highest that a node has reported
    protocol: int = 0  # that all nodes and coordinators have reached; 0: it is not known


class CreateReplica(Message, tag=65, frozen=True, gc=False):
    """Coordinator to node: create this replica of a new shard. Valid once, while the map shows CREATING (rule 1).

    The range version of `info` is the first version that the shard gives (rule 37).
    """

    incarnation: int
    replica: ReplicaId
    info: ShardDescriptor


class DropShard(Message, tag=66, frozen=True, gc=False):
    """Coordinator to node: delete the replica and its rows.

    Its table is being dropped, or its shard has left the map, as after a merge.
    """

    incarnation: int
    shard: ShardId
    replica: ReplicaId


class CloseShard(Message, tag=220, frozen=True, gc=False):
    """Coordinator to leader: the table is being dropped, so refuse all later writes (rule 38).

    `has_lost_majority`: the shard can commit nothing more, so each voter that is left only looks for commit records.
    """

    shard: ShardId
    has_lost_majority: bool = False


class DropClosedShard(DropShard, tag=221, frozen=True, gc=False):
    """Coordinator to node: a DropShard under another tag, from a coordinator without `features.PLAIN_DROPS`."""


class ChangeMember(Message, tag=67, frozen=True, gc=False):
    """Coordinator to leader: change one member, if the membership version is still `expected` (rule 24).

    `action`: "learn" adds `member` as a learner. "promote" makes it a voter; refused until it has caught up. "remove"
    removes it; refused if no quorum of live, caught-up voters would remain, or fewer of them than `voters_min`. "renew"
    only advances the version, so that no change planned for the old one can still happen.
    """

    shard: ShardId
    expected: int
    action: Annotated[str, Meta(pattern=r"\A(learn|promote|remove|renew)\Z")]
    member: Member
    voters_min: int = 0


class NotifyRemovedReplica(Message, tag=69, frozen=True, gc=False):
    """Coordinator to leader: `member` still has an old replica. If it is no member, notify it (rule 22)."""

    shard: ShardId
    member: Member


class SplitShard(Message, tag=56, frozen=True, gc=False):
    """Coordinator to leader: split the shard, unless it has changed since (rule 24).

    `split` is the payload of the log entry.
    """

    shard: ShardId
    split: Split


class MergeShard(Message, tag=85, frozen=True, gc=False):
    """Coordinator to the leader of the target: merge the source, unless either has changed since (rules 23, 24).

    With `abort`, the leader aborts the merge if it is not decided yet.
    """

    merge: Merge
    abort: bool = False


class PromoteReplica(Message, tag=93, frozen=True, gc=False):
    """Coordinator to node: make the replica the only voter of its shard, with this membership version.

    The other voters are lost, and an operator has accepted that.
    """

    incarnation: int
    shard: ShardId
    replica: ReplicaId
    version: int


ReplicaCommand = CreateReplica | DropShard | ChangeMember | TransferLeader | NotifyRemovedReplica | PromoteReplica
NodeCommand = ReplicaCommand | SplitShard | MergeShard | CloseShard | DropClosedShard | ApplyRole


class ReplicaDeleted(Message, tag=68, frozen=True, gc=False):
    """Node to coordinator: the replica and its rows are deleted, or never existed."""

    node: NodeId
    shard: ShardId
    replica: ReplicaId


class VersionedDeletion(ReplicaDeleted, tag=107, frozen=True, gc=False):
    """A ReplicaDeleted that also bounds the row versions of deleted replicas (rule 37).

    No replica that the node has deleted can have given a version above `highest_version`.
    """

    highest_version: int
