"""Frames between clients and nodes, and between nodes. One frame holds all messages of one turn to one receiver."""

from typing import Annotated

import msgspec

from zkv import limits
from zkv.core.cluster_clock import Reading
from zkv.core.commit_times import Time
from zkv.core.message import Message
from zkv.core.protocol.catch_up import CatchUpMessage
from zkv.core.protocol.owners import OwnerAnswer, OwnerQuestion, OwnersAndMoves
from zkv.core.protocol.repairs import RepairMessage
from zkv.core.protocol.transaction_status import TimedStatus, TransactionStatus
from zkv.core.raft.messages import RaftMessage
from zkv.core.shard.merge.messages import MergeMessage
from zkv.core.shard.request_groups import Group, GroupReply
from zkv.core.snapshot.messages import SnapshotMessage
from zkv.ids import NodeId, ReplicaId, ShardId

Cluster = Annotated[int, msgspec.Meta(ge=0, le=2**63 - 1)]


class RequestFrame(Message, tag=1, frozen=True, gc=False):
    """Client to node: all requests of one turn. `map_version` is the version of the client's map.

    If `forwarding` is False, the node replies NOT_LEADER instead of forwarding a request group.
    """

    cluster: Cluster
    map_version: int
    groups: Annotated[tuple[Group, ...], msgspec.Meta(max_length=limits.FRAME_GROUPS_MAX)]
    forwarding: bool = True


class TimedRequestFrame(RequestFrame, tag=4, frozen=True, gc=False):
    """A RequestFrame whose commits get times after `time`, and whose reads see all commits up to `read_time`."""

    time: Time = 0
    read_time: Time = 0


class ReplyFrame(Message, tag=2, frozen=True, gc=False):
    """Node to client: all replies of one turn, each with the id of its request group. `node` is the sender."""

    map_version: int
    node: NodeId
    replies: tuple[GroupReply, ...]


class TimedReplyFrame(ReplyFrame, tag=5, frozen=True, gc=False):
    """The replies to TimedRequestFrames. No commit that they show is later than `time`.

    A read with a read time up to `unpromised` may have missed an earlier commit.
    """

    time: Time
    unpromised: Time = 0


class Forward(Message, tag=25, frozen=True, gc=False):
    """Node to the leader's node: request groups of a client of the sender. They are never forwarded again."""

    origin: bytes  # the sender's id for the client's connection
    map_version: int
    groups: Annotated[tuple[Group, ...], msgspec.Meta(max_length=limits.FRAME_GROUPS_MAX)]


class UserForward(Forward, tag=29, frozen=True, gc=False):
    """A Forward of a user's requests. The leader's node checks the rights again."""

    user: str


class TimedForward(UserForward, tag=30, frozen=True, gc=False):
    """The Forward of a TimedRequestFrame. `user` is "" if the client needs no login."""

    time: Time
    read_time: Time


class ForwardReply(Message, tag=26, frozen=True, gc=False):
    """The replies to a Forward, to the node that sent it."""

    origin: bytes
    replies: tuple[GroupReply, ...]


class TimedForwardReply(ForwardReply, tag=31, frozen=True, gc=False):
    """The replies to a TimedForward, with the times for the TimedReplyFrame."""

    time: Time
    unpromised: Time = 0


class ReplicaRemoved(Message, tag=27, frozen=True, gc=False):
    """Leader to a replica that missed its removal from the shard: delete the replica (rule 22).

    `version` is the membership version that the leader has applied. `target` is not part of it.
    """

    shard: ShardId
    sender: ReplicaId
    target: ReplicaId
    version: int


class ReplicaRolledBack(Message, tag=28, frozen=True, gc=False):
    """Leader to a replica that lacks entries up to `index`, which it acknowledged. Its node must stop (rule 1)."""

    shard: ShardId
    target: ReplicaId
    index: int


Contact = tuple[ReplicaId, ReplicaId, int]  # leader, follower and term


class PeerHeartbeat(Message, tag=134, frozen=True, gc=False):
    """Node to node, in place of the heartbeats of many shards. It gives no lease (rule 8).

    The sender still leads the terms in `leads`. A reply returns those that its sender follows, in `follows`.
    `grace_ms`: the sender is overloaded, and may be silent for this much longer than an election timeout.
    """

    leads: tuple[Contact, ...]
    follows: tuple[Contact, ...]
    grace_ms: Annotated[int, msgspec.Meta(ge=0)]


class PeerClock(Message, tag=217, frozen=True, gc=False):
    """Node to node: the question for the cluster's time of day, or its answer.

    `wall_ms` is that time, or 0 if the sender has not learnt it either. `clock` is the clock of its machine, and
    `time` its highest commit time. An answer has the `number` of its question.
    """

    is_question: bool
    wall_ms: Annotated[int, msgspec.Meta(ge=0)] = 0
    clock: Reading | None = None
    time: Time = 0
    number: int = 0


class BulkPart(Message, frozen=True, gc=False):
    """The next bytes of an encoded WholeMessage. The parts of different flows can alternate."""

    flow: bytes
    data: bytes
    is_first: bool
    is_last: bool


class BulkPiece(Message, tag=135, frozen=True, gc=False):
    """Piece `number` of a stream of large messages (`zkv.core.multiraft.bulk`)."""

    stream: int
    number: int
    parts: tuple[BulkPart, ...]


class BulkReceipt(Message, tag=136, frozen=True, gc=False):
    """The reply to a BulkPiece: the first `count` pieces have arrived. It says nothing about the disk."""

    stream: int
    count: int


WholeMessage = (
    ReplicaRolledBack
    | PeerHeartbeat
    | PeerClock
    | RaftMessage
    | Forward
    | UserForward
    | ForwardReply
    | TimedForward
    | TimedForwardReply
    | CatchUpMessage
    | RepairMessage
    | SnapshotMessage
    | ReplicaRemoved
    | MergeMessage
    | TransactionStatus
    | TimedStatus
    | OwnerQuestion
    | OwnerAnswer
    | OwnersAndMoves
)
PeerMessage = WholeMessage | BulkPiece | BulkReceipt


class PeerFrame(Message, tag=3, frozen=True, gc=False):
    """Node to node: all messages of one turn to that peer.

    Dropped unless `cluster` and `incarnation` are the receiver's own. `incarnation` names its data directory (rule 1).
    `lane` names the link: 0 is the Raft link, and 1 the bulk link for large data. `sent_ms` is the sender's clock.
    `echoed_ms` returns, for each link, the receiver's own timestamp on the last frame that arrived
    (`zkv.core.multiraft.link_monitor`). `protocol` is the sender's version. If it is incompatible, the receiver ignores
    `messages`.
    """

    cluster: Cluster
    sender: NodeId
    incarnation: int
    messages: tuple[PeerMessage, ...]
    lane: Annotated[int, msgspec.Meta(ge=0, le=1)] = 0
    sent_ms: int = 0
    echoed_ms: tuple[int, int] = (0, 0)
    protocol: int = 1
