"""Declares the fields that monitoring reads from the statuses of nodes and coordinators.

The defaults stand for a process that does not answer, and for fields that only some roles or states have.
"""

import msgspec

from zkv.ids import ShardId


class ReplicaStatus(msgspec.Struct, frozen=True):
    """A replica in the status of its node. `rows` is -1 until they are counted."""

    role: str
    term: int
    rows: int = -1
    bytes: int = -1
    estimated: bool = False  # `rows` and `bytes` are not exact
    replica: int = 0
    applied: int = 0
    last_version: int = 0  # the highest that the shard has given to a row; an upper bound or 0 if it is damaged
    leader_seen_ms_ago: int = -1  # -1: no leader since the start of the node
    committed: int = 0
    complete_ms_ago: int = -1  # the replica has all older writes; -1: unknown
    may_merge: bool = False  # it has no leader, and may still commit a merge of its right neighbour


class SnapshotTransfer(msgspec.Struct, frozen=True):
    """A snapshot that a node sends or receives. `of` is the estimated size in bytes."""

    shard: ShardId
    to: str
    bytes: int
    of: int
    bytes_per_s: int = 0
    sent: bool = True


class Operator(msgspec.Struct, frozen=True):
    """A running change of a shard, such as a move or split, as the leading coordinator's status lists it.

    `source` and `on` are the nodes from and to which it moves, if any. `why` is its reason.
    """

    kind: str
    shard: ShardId
    step: str
    on: str | None
    why: str
    id: int
    source: str | None


class NodeLoad(msgspec.Struct, frozen=True):
    """A node's load, as the balancer last computed it.

    `bytes` counts range tables. `requests` is the rate per second of the shards that the node leads, in range tables
    and busy ones of hash tables. The fields `..._in_shares` are 1.0 if the node has exactly its fair share. The fields
    `..._off` say that the balancer wants to correct the load. For requests, both also count the writes that the node
    applies as a follower.
    """

    bytes: int
    bytes_in_shares: float
    bytes_off: bool
    requests: int
    requests_in_shares: float
    requests_off: bool


class ShardLoad(msgspec.Struct, frozen=True):
    """The requests per second to a shard, as the balancer averages them.

    `requests` is a short-term average, and `steady` a long-term average. `stays_ms` is the time until the balancer may
    move the shard again.
    """

    requests: float
    steady: float
    stays_ms: int = 0


class GatheredLeaders(msgspec.Struct, frozen=True):
    """Nodes that compete for the cores of one machine, so that the `others` pass their leaderships to the node `home`.

    If the competition ends now, the leaders spread again after `spread_in_ms`.
    """

    home: str
    others: tuple[str, ...]
    why: str
    spread_in_ms: int


class GroupMember(msgspec.Struct, frozen=True):
    """A member of the coordinator group, as the status of a coordinator lists it."""

    name: str
    address: str
    role: str
    state: str


class SlowNode(msgspec.Struct, frozen=True):
    """Why leaders avoid a node, and for how long it must be fast before they return."""

    reason: str
    node_ms: float
    others_ms: float
    recovery_ms: int


class LatencySummary(msgspec.Struct, frozen=True):
    """The median and the 99th percentile of a latency in the last minute, and its median in the last 10 to 15 s.

    A field is None if nothing was measured.
    """

    p50_ms: float | None = None
    p99_ms: float | None = None
    latest_p50_ms: float | None = None
    heard_ms_ago: int | None = None  # of round trips: when the last message of that node arrived
    count: int = 0  # of the measurements since the start


class FollowerProgress(msgspec.Struct, frozen=True):
    """The last report of a standby's follower. See `protocol.roles.Progress`."""

    point_ms: int = 0
    every_ms: int = 0
    problem: str = ""


class CoordinatorStatus(msgspec.Struct, frozen=True):
    """The fields of a coordinator's status that the commands use."""

    leading: bool = False
    operators: tuple[Operator, ...] = ()
    nodes: tuple[dict[str, object], ...] = ()
    tuning: dict[str, object] = {}
    node_loads: dict[str, NodeLoad] = msgspec.field(default_factory=dict, name="evenness")
    shard_loads: dict[str, ShardLoad] = msgspec.field(default_factory=dict, name="asked")
    split_above: int = 0  # the split size, after its doublings in a large cluster
    hot_above: float = 0.0
    hot_keys: tuple[int, ...] = ()
    one_group: tuple[int, ...] = ()
    gathered: tuple[GatheredLeaders, ...] = ()
    slow_nodes: dict[str, SlowNode] = {}
    leader_zones: dict[str, str] = {}  # by table name
    waiting_drops: dict[str, str] = {}  # what each waits for, by the name of its table
    quotas: dict[str, dict[str, int | str]] = {}
    backups: dict[str, int] = {}  # the time that the last backup of each kind has saved, in seconds since 1970
    backup_failed_s: int | None = None  # when a continuous backup has last failed
    backup_job_failed_s: int | None = None  # when a job of `zkv backup` has last failed
    progress: FollowerProgress = FollowerProgress()
    follower_contact_ms: int = 0  # the time of day of that report, or of the last change of the role
    coordinators: tuple[GroupMember, ...] = ()
    term: int = 0
    map_version: int = 0
    tables_made: int = 0
    cluster_protocol: int = 0  # that all nodes and coordinators have stated, also those that are down; 0: not recorded
    version: str | None = None
    uptime_s: int | None = None
    restarts: int | None = None
    memory_bytes: int | None = None
    disk_free_bytes: int | None = None
    disk_total_bytes: int | None = None
    disk_full: bool = False
    flush_wait_ms: int = 0
    latencies: dict[str, LatencySummary] = {}
    used_up_limits: dict[str, str] = {}  # for each limit that refuses requests: who holds it, and what helps


class NodeStatus(msgspec.Struct, frozen=True):
    """The fields of a node's status that the commands use."""

    shards: dict[str, ReplicaStatus] = {}
    memory_bytes: int = 0
    log_bytes: int = 0
    kept_log_bytes: int = 0
    engine_bytes: int = 0
    reads_per_s: int = 0
    writes_per_s: int = 0
    disk_full: bool = False
    disk_low: bool = False
    flush_wait_ms: int = 0  # the age of the unfinished flush
    damaged_shards: tuple[ShardId, ...] = ()
    damage_found: int = 0
    damage_age_s: int | None = None  # the time since the last finding
    scrub_overdue_s: int = 0  # for how long the next step of the scrub has been due
    replicas_repaired: int = 0
    disk_reserve_bytes: int | None = None
    disk_free_bytes: int | None = None
    disk_total_bytes: int | None = None
    uptime_s: int | None = None
    restarts: int | None = None
    latencies: dict[str, LatencySummary] = {}
    election_ms: int | None = None
    round_trips: dict[str, LatencySummary] = {}
    transfers: tuple[SnapshotTransfer, ...] = ()
    version: str | None = None
    used_up_limits: dict[str, str] = {}  # for each limit that refuses requests: who holds it, and what helps
