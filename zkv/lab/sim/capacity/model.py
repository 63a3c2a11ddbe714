"""Modelled nodes: they send the messages of real nodes, and obey the coordinator at once, without logs or rows."""

from dataclasses import dataclass, field
from random import Random

from msgspec import structs

from zkv import limits
from zkv.core.message import Message
from zkv.core.protocol import messages as m
from zkv.core.protocol.gathering import CpuReport
from zkv.core.protocol.versions import PROTOCOL_VERSION
from zkv.core.raft.messages import Member, Membership
from zkv.core.shard.descriptor import ShardDescriptor, members_of
from zkv.core.shard.split import left_of, right_of, split_reject_reason
from zkv.core.shardmap.messages import NodeInfo
from zkv.ids import NodeId, ReplicaId, ShardId
from zkv.wire import codec

_STATS_MS = 2_000
_REQUESTS_MAX = 200  # per second and shard


@dataclass(slots=True)
class ModelNode:
    """One modelled node. `changed` has the replicas whose changes it has not reported yet."""

    info: NodeInfo
    cluster: int
    is_alive: bool = True
    is_registered: bool = False
    replicas: dict[ReplicaId, ShardId] = field(default_factory=dict)
    changed: dict[ReplicaId, None] = field(default_factory=dict)
    deleted: list[Message] = field(default_factory=list)
    stats_frame: bytes = b""  # the encoded statistics; empty when they must be encoded again
    heartbeat_at_ms: int = 0
    stats_at_ms: int = 0
    number: int = 0


class ModelCluster:
    """The modelled nodes, and the true state of each shard. A new shard has 50 to 100 % of `shard_bytes`."""

    def __init__(self, shard_bytes: int, rng: Random) -> None:
        self.nodes: dict[NodeId, ModelNode] = {}
        self.shards: dict[ShardId, ShardDescriptor] = {}
        self._loads: dict[ShardId, tuple[int, int]] = {}  # bytes and requests
        self._shard_bytes = shard_bytes
        self._rng = rng

    def add_node(self, info: NodeInfo, cluster: int) -> None:
        """Start a node without replicas. `cluster` is the cluster id in its data directory, or 0 if that is new."""
        self.nodes[info.node] = ModelNode(info, cluster)

    def put_shard(self, info: ShardDescriptor) -> None:
        """Add or change a shard. Its members report the change with their next heartbeats."""
        self.shards[info.shard] = info
        if info.shard not in self._loads:
            size = self._rng.randint(self._shard_bytes // 2, self._shard_bytes)
            self._loads[info.shard] = (size, self._rng.randint(_REQUESTS_MAX // 2, _REQUESTS_MAX))
        for member in members_of(info):
            node = self.nodes[member.node]
            node.replicas[member.replica], node.changed[member.replica], node.stats_frame = info.shard, None, b""

    def grow(self, shard: ShardId) -> None:
        """Let a shard grow beyond the split size."""
        self._loads[shard] = (self._shard_bytes + 1, self._loads[shard][1])
        self.put_shard(self.shards[shard])

    def elect(self, shard: ShardId) -> None:
        """Let another live voter lead the shard."""
        info = self.shards[shard]
        voters = [voter for voter in info.membership.voters if self.nodes[voter.node].is_alive]
        self._lead(info, next(voter.replica for voter in voters if voter.replica != info.leader))

    def kill(self, name: NodeId) -> None:
        """Stop a node for good. The shards that it led elect other leaders."""
        node = self.nodes[name]
        node.is_alive = False
        for replica, shard in list(node.replicas.items()):
            if self.shards[shard].leader == replica:
                self.elect(shard)

    def frames(self, now_ms: int) -> list[tuple[bytes, bytes]]:
        """Return the sender and body of each frame from the live nodes that have news or a heartbeat due.

        The next heartbeat of these nodes is scheduled.
        """
        frames: list[tuple[bytes, bytes]] = []
        for name, node in self.nodes.items():
            has_news = node.is_registered and (node.changed or node.deleted)
            if node.is_alive and (has_news or now_ms >= node.heartbeat_at_ms):
                node.heartbeat_at_ms = now_ms + limits.REGISTER_MS
                frames += [(name.encode(), body) for body in self._bodies(node, now_ms)]
        return frames

    def receive(self, name: NodeId, message: Message) -> None:
        """Let the node `name` react to an acknowledgement or an order of the coordinator.

        A membership change, leadership transfer, split or deletion takes effect at once, unless it is outdated. Other
        messages are ignored.
        """
        node = self.nodes[name]
        match message:
            case m.HeartbeatAck():
                node.is_registered = node.is_registered and message.known
            case m.Registered() | m.RegisteredAgain():
                node.is_registered, node.cluster = True, message.cluster
                node.changed = dict.fromkeys(node.replicas)  # a real node repeats all its reports, too
            case m.ChangeMember():
                self._change_member(message)
            case m.TransferLeader():
                self._lead(self.shards[message.shard], message.target)
            case m.SplitShard():
                self._split(message)
            case m.NotifyRemovedReplica():
                self._delete(message.member, message.shard)

    def _bodies(self, node: ModelNode, now_ms: int) -> list[bytes]:
        info = node.info
        if not node.is_registered:
            reports = tuple([self._report(node, replica) for replica in node.replicas])
            place = (info.address, info.zone, info.weight)
            return [
                codec.encode(m.Register(info.node, info.incarnation, node.cluster, *place, PROTOCOL_VERSION, reports))
            ]
        node.number += 1
        reports = tuple([self._report(node, replica) for replica in node.changed if replica in node.replicas])
        messages = [m.NodeHeartbeat(info.node, info.incarnation, node.number, reports), *node.deleted]
        if node.number % 2:  # a busy node, on a machine of its own
            messages.append(CpuReport(info.node, info.incarnation, 2.0, 1.0, 1.0, 0.0, _REQUESTS_MAX))
        node.changed, node.deleted = {}, []
        bodies = [codec.encode(message) for message in messages]
        if now_ms >= node.stats_at_ms:
            node.stats_at_ms = now_ms + _STATS_MS
            node.stats_frame = node.stats_frame or codec.encode(self._stats(node))
            bodies.append(node.stats_frame)
        return bodies

    def _report(self, node: ModelNode, replica: ReplicaId) -> m.ShardReport:
        info = self.shards[node.replicas[replica]]
        return m.ShardReport(replica, info, info.leader == replica, applied=1, rows=-1, bytes=-1)

    def _stats(self, node: ModelNode) -> m.ShardStatsReport:
        shards = [(replica, self.shards[shard]) for replica, shard in node.replicas.items()]
        stats = [
            m.ShardStats(info.shard, info.range_version, info.start + b"5", *self._loads[info.shard])
            for replica, info in shards
            if info.leader == replica
        ]
        return m.ShardStatsReport(node.info.node, tuple(stats))

    def _lead(self, info: ShardDescriptor, replica: ReplicaId) -> None:
        if replica != info.leader:
            self.put_shard(structs.replace(info, leader=replica, term=info.term + 1))

    def _change_member(self, order: m.ChangeMember) -> None:
        info, member = self.shards[order.shard], order.member
        if order.expected != info.membership.version or order.action == "renew":
            return
        voters = tuple(voter for voter in info.membership.voters if voter != member)
        learners = tuple(learner for learner in info.membership.learners if learner != member)
        voters += (member,) if order.action == "promote" else ()
        learners += (member,) if order.action == "learn" else ()
        self.put_shard(structs.replace(info, membership=Membership(order.expected + 1, voters, learners)))

    def _split(self, order: m.SplitShard) -> None:
        info = self.shards[order.shard]
        if split_reject_reason(info, order.split):
            return
        size, requests = self._loads[info.shard]
        right = right_of(info, order.split)
        self._loads[info.shard] = self._loads[right.shard] = (size // 2, requests // 2)
        self.put_shard(left_of(info, order.split))
        self.put_shard(structs.replace(right, leader=right.membership.voters[0].replica, term=right.term + 1))

    def _delete(self, member: Member, shard: ShardId) -> None:
        node = self.nodes[member.node]
        node.replicas.pop(member.replica, None)
        node.deleted.append(m.VersionedDeletion(member.node, shard, member.replica, 1))
