"""What the replicas of one Raft group store in the log and send to each other.

Messages name replicas by id alone. The coordinator never reuses an id, and assigns it to one incarnation of one node
(rule 1). A message therefore cannot reach the wrong replica.
"""

from enum import IntEnum

from zkv.core.message import Message
from zkv.ids import NodeId, ReplicaId, ShardId


class EntryKind(IntEnum):
    """The type of an entry's payload. The number is the wire format; 14 is reserved."""

    NOOP = 0  # empty: the first entry of a leader, or of a leader transfer
    BATCH = 1  # list[WriteGroup], ClockedBatch or TimedBatch, see `core.shard.records`
    MEMBERSHIP = 2  # Membership: one voter or learner added or removed
    EVICT = 3  # Evict: client sessions to evict, see `core.shard.commands`
    SPLIT = 4  # Split: part of the range becomes a new shard, see `core.shard.split`
    FREEZE = 5  # PrepareMerge or RollbackMerge, in the source of a merge, see `core.shard.merge`
    ABSORB = 6  # BeginMerge or MergeChunk, in the target
    MERGE = 7  # FinishMerge, in the target
    ADVANCE_CLOCK = 8  # AdvanceClock: move the shard clock; only in old logs, see `core.shard.expiry`
    RESOLVE = 9  # ResolveTransactions: end prepared writes, see `core.shard.transactions.records`
    CHANGE_RETENTION = 10  # SetChangeRetention: keep or drop past changes, see `core.shard.changefeed`
    EXPIRE = 11  # Expire: move the shard clock and delete expired rows, see `core.shard.expiry`
    CLOSE = 12  # empty: the table is being dropped, so the shard refuses all later writes (rule 38)
    DROP_UPLOADS = 13  # DropUploads: delete pieces that no row names, see `core.shard.large_values`
    EVICT_ROWS = 15  # EvictRows: delete rows of a table above its quota, see `core.shard.eviction`
    COMMAND = 16  # MapCommand, in the coordinator group, see `core.coordinator.state.state`
    ROLE = 17  # ShardRole: whom the shard serves from now on, see `core.shard.roles`


class Entry(Message, frozen=True, gc=False):
    """One log entry of one Raft group, identified by (index, term)."""

    term: int
    index: int
    kind: int
    payload: bytes


class Member(Message, frozen=True, gc=False):
    """One member of a Raft group: its replica id, and the node and data directory that hold it."""

    replica: ReplicaId
    node: NodeId
    incarnation: int  # of the node's data directory: a random number, chosen when it was created


class Membership(Message, frozen=True, gc=False):
    """The voters and learners of a Raft group. Each change raises `version`: by one, except in a recovery."""

    version: int
    voters: tuple[Member, ...]
    learners: tuple[Member, ...] = ()


class HardState(Message, frozen=True, gc=False):
    """The term, and the replica voted for in it (0: none).

    It must be on disk before any message that relies on it is sent.
    """

    term: int
    vote: ReplicaId


class AppendRequest(Message, tag=20, frozen=True, gc=False):
    """Leader to member: the entries after `previous`. Without entries it is a heartbeat.

    `round` numbers the leader's rounds in this term, and is returned in the reply. A majority that answered round n had
    no later leader when round n was sent. Leases and read-index rely on that (rule 8).

    `echo_ms` is the latest timestamp in this follower's replies, returned with `commit`, or -1 if the leader has no
    lease. The follower's staleness counts from it (rule 19).

    `hibernate`: the Raft group is idle, and the follower may hibernate (`core.raft.hibernation`).
    """

    shard: ShardId
    sender: ReplicaId
    target: ReplicaId
    term: int
    previous_index: int
    previous_term: int
    commit: int
    round: int
    echo_ms: int
    entries: tuple[Entry, ...] = ()
    hibernate: bool = False


class AppendReply(Message, tag=21, frozen=True, gc=False):
    """Member to leader, after its flush: accepted up to `match`, or rejected with a hint.

    If rejected, `match` is the rejected `previous_index`. `hint_index` and `hint_term` name an entry of the follower at
    or below it, from where the leader continues (Raft 5.3, the optimization).

    An accepted heartbeat needs no hint. Its `hint_index` is a promise to refuse votes for so many milliseconds, or 0
    for the default time (rule 78).

    `hibernating`: the follower accepted the offer to hibernate.
    """

    shard: ShardId
    sender: ReplicaId
    target: ReplicaId
    term: int
    accepted: bool
    match: int
    hint_index: int
    hint_term: int
    round: int
    stamp_ms: int  # the follower's clock at the time of the reply
    disk_full: bool = False  # its disk is nearly full: send no entries that other replicas can hold (rule 6)
    hibernating: bool = False


class VoteRequest(Message, tag=22, frozen=True, gc=False):
    """Candidate to voter. `pre`: a pre-vote for `term`. `ordered`: the campaign follows a TimeoutNow (rule 9)."""

    shard: ShardId
    sender: ReplicaId
    target: ReplicaId
    term: int
    last_index: int
    last_term: int
    pre: bool
    ordered: bool


class VoteReply(Message, tag=23, frozen=True, gc=False):
    """Voter to candidate. A granted vote is sent only after the flush of its HardState (rule 7)."""

    shard: ShardId
    sender: ReplicaId
    target: ReplicaId
    term: int
    granted: bool
    pre: bool


class TimeoutNow(Message, tag=24, frozen=True, gc=False):
    """Leader to the target of a leader transfer: campaign at once, if term and last index still match (rule 10)."""

    shard: ShardId
    sender: ReplicaId
    target: ReplicaId
    term: int
    last_index: int


RaftMessage = AppendRequest | AppendReply | VoteRequest | VoteReply | TimeoutNow


class LogItem(Message, frozen=True, gc=False):
    """What one flush persists for one replica. The fields apply in this order.

    `start`: (index, term) of the entry before the first one that the log keeps. All earlier records of the replica are
    void, because a snapshot was installed or a checkpoint rewrote them (rules 5 and 21). `entries` cancel all earlier
    entries of the replica from entries[0].index on (rule 2). `commit`: the commit mark, where replay ends (rule 3); 0:
    unchanged. `deleted`: the replica was deleted. `descriptor`: the encoded ShardDescriptor of some time since `start`,
    which identifies the replica if the engine loses its record (rule 77); b"": unchanged.
    """

    replica: ReplicaId
    start: tuple[int, int] | None = None
    hard_state: HardState | None = None
    entries: tuple[Entry, ...] = ()
    commit: int = 0
    deleted: bool = False
    descriptor: bytes = b""


class LogBatch(Message, frozen=True, gc=False):
    """One record of the node's log: all that one flush makes durable, for all replicas."""

    items: tuple[LogItem, ...]
