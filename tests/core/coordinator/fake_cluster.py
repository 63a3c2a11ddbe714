"""A coordinator and its nodes without sockets or Raft. Nodes obey commands and the coordinators' log commits at once.

The fakes have no logs, no snapshots and no failed elections. A shard elects its first live voter as soon as a majority
of its voters is alive. A learner has caught up after one turn.
"""

import random
from collections.abc import Callable
from dataclasses import dataclass, field

import msgspec

from tests.core.coordinator.map_rows import DictRows
from zkv.core.coordinator.incoming_messages import IncomingMessage
from zkv.core.coordinator.placement_driver import PlacementDriver
from zkv.core.coordinator.state.state import CoordinatorState, MapCommand, decode_command
from zkv.core.message import Message
from zkv.core.protocol import messages as m
from zkv.core.protocol.drops import ClosedShard, ClosedShards
from zkv.core.protocol.versions import PROTOCOL_VERSION
from zkv.core.raft.messages import Member, Membership
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shard.merge.entries import MergeState, merged_descriptor, source_reject_reason
from zkv.core.shard.split import left_of, right_of, split_reject_reason
from zkv.core.shard.transactions.records import Participant
from zkv.core.shardmap.map_follower import MapFollower
from zkv.core.shardmap.messages import MapSnapshot, NodeState, Partitioner
from zkv.ids import NodeId, ReplicaId, ShardId

HASH, RANGE = Partitioner.HASH, Partitioner.RANGE
TURN_MS = 50
CLIENT = b"client"


@dataclass
class Group:
    """The real state of one shard, as its log has it."""

    info: ShardDescriptor
    is_closed: bool = False
    awaited: tuple[Participant, ...] = ()  # each has a commit record

    def elect(self, alive: Callable[[Member], bool]) -> None:
        """Keep a live leader. Otherwise the first live voter leads the next term, if a majority is alive."""
        voters = self.info.membership.voters
        living = [voter for voter in voters if alive(voter)]
        leader = self.info.leader_member()
        if leader in living or len(living) <= len(voters) // 2:
            return
        self.info = msgspec.structs.replace(self.info, leader=living[0].replica, term=self.info.term + 1)

    def change_leader(self, replica: ReplicaId) -> None:
        """Let this replica lead the next term."""
        self.info = msgspec.structs.replace(self.info, leader=replica, term=self.info.term + 1)

    def change(self, order: m.ChangeMember, alive: Callable[[Member], bool] = lambda member: True) -> None:
        """Change one member if the version is the expected one and enough live voters remain."""
        held = self.info.membership
        rest = [voter for voter in held.voters if voter != order.member]
        if order.action == "promote" and not alive(order.member):
            return  # the learner has not caught up
        if order.expected != held.version or (order.action == "remove" and sum(map(alive, rest)) < order.voters_min):
            return
        voters = tuple(voter for voter in held.voters if voter != order.member)
        learners = tuple(learner for learner in held.learners if learner != order.member)
        if order.action == "learn":
            learners = (*learners, order.member)
        elif order.action == "promote":
            voters = (*voters, order.member)
        elif order.action == "renew":
            voters, learners = held.voters, held.learners
        after = Membership(held.version + 1, voters, learners)
        self.info = msgspec.structs.replace(self.info, membership=after)


@dataclass
class FakeNode:
    """One node with its data directory (incarnation, cluster, replicas) and its connection to the coordinator."""

    name: str
    incarnation: int
    address: str = ""
    cluster: int = 0
    alive: bool = True
    registered: bool = False
    refused: str = ""
    zone: str = ""
    weight: float = 1.0
    protocol: int = PROTOCOL_VERSION
    highest_version: int = 0  # that its deleted replicas have given
    generation: int = 0  # number of the connection, part of the routing id
    replicas: dict[ReplicaId, ShardId] = field(default_factory=dict)
    tombstones: set[ReplicaId] = field(default_factory=set)  # ids of deleted replicas
    deleted: list[tuple[ShardId, ReplicaId]] = field(default_factory=list)
    orders: list[Message] = field(default_factory=list)
    number: int = 0
    sent_reports: dict[ReplicaId, m.ShardReport] = field(default_factory=dict)  # reports sent since the registration
    follower: MapFollower = field(default_factory=MapFollower)

    @property
    def source(self) -> bytes:
        return f"{self.name}#{self.incarnation}#{self.generation}".encode()


class FakeCluster:
    """The coordinator, the nodes, the real state of the shards, and all messages."""

    def __init__(self, *names: str, seed: int = 1) -> None:
        self.rows = DictRows()
        self.rng = random.Random(seed)
        self.now_ms = 10_000
        self.nodes: dict[str, FakeNode] = {}
        self.groups: dict[ShardId, Group] = {}
        self.commands: list[MapCommand] = []
        self.answers: list[Message] = []  # replies to clients
        self.sent: list[tuple[str, Message]] = []  # commands and replies to nodes
        self.events: list[str] = []
        self.on_order: Callable[[FakeNode, Message], bool] = lambda node, order: True
        self.electing = True
        self.damaged: set[str] = set()  # nodes that report their replicas as damaged
        self.without_membership_change: set[str] = (
            set()
        )  # nodes with followers that have not applied any membership change
        self.without_split: set[str] = set()  # nodes that have not applied a split
        self._incarnation = 1000
        self.start_coordinator()
        for name in names:
            self.join(name)

    # Processes --------------------------------------------------------------------------------------------------------

    def start_coordinator(self) -> None:
        """Start the coordinator from the stored rows, without connections."""
        self.state = CoordinatorState.load(self.rows)
        self.coordinator = PlacementDriver(
            self.state, rng=self.rng, now_ms=self.now_ms, coordinators=("c:1",), publishers=("c:2",)
        )
        self.coordinator.default_table.shards = 12
        self.coordinator.start_leading()

    def join(self, name: str, **parts: object) -> FakeNode:
        """Add a node with an empty data directory."""
        self._incarnation += 1
        node = FakeNode(name, self._incarnation, f"{name.replace('+', '-')}:1")
        for part, value in parts.items():
            setattr(node, part, value)
        self.nodes[name] = node
        return node

    def kill(self, name: str) -> None:
        self.nodes[name].alive = False

    def restart(self, name: str) -> None:
        """Restart a node with the same data directory and a new connection."""
        node = self.nodes[name]
        node.alive, node.registered, node.follower = True, False, MapFollower()
        node.generation += 1

    def wipe(self, name: str) -> None:
        """Restart a node with an empty data directory."""
        self._incarnation += 1
        node = self.nodes[name]
        node.incarnation, node.cluster, node.replicas = self._incarnation, 0, {}
        self.restart(name)

    def is_alive(self, member: Member) -> bool:
        node = self.nodes.get(member.node)
        return node is not None and node.alive and node.incarnation == member.incarnation

    # Time -------------------------------------------------------------------------------------------------------------

    def turn(self, ms: int = TURN_MS) -> None:
        """Run one turn of the coordinator, the shards and the nodes."""
        self.now_ms += ms
        self.coordinator.tick(self.now_ms)
        for group in self.groups.values():
            if self.electing:
                group.elect(self.is_alive)
        for shard in self.groups:
            self._send_snapshots(shard)
        for node in list(self.nodes.values()):
            if node.alive and not node.refused:
                for message in self._messages_of(node):
                    self.coordinator.receive(node.source, message)
        self._commit()
        self._deliver()

    def run(self, ms: int) -> None:
        for _ in range(ms // TURN_MS):
            self.turn()

    def run_until(self, condition: Callable[[], bool], ms: int = 20_000) -> int:
        """Run turns until the condition holds. Return the time in ms. Fail after `ms`."""
        started = self.now_ms
        while not condition():
            assert self.now_ms - started < ms, f"not within {ms} ms"
            self.turn()
        return self.now_ms - started

    def ask(self, message: IncomingMessage, source: bytes = CLIENT) -> None:
        """Send a client request. The reply is added to `answers`."""
        self.coordinator.receive(source, message)
        self._commit()
        self._deliver()

    def answer_to(self, number: int) -> Message | None:
        """Return the reply to the client request with this id, if there is one."""
        found = [answer for answer in self.answers if getattr(answer, "id", None) == number]
        assert len(found) <= 1, f"more than one reply: {found}"
        return found[0] if found else None

    # Observed state ---------------------------------------------------------------------------------------------------

    @property
    def map(self) -> MapSnapshot:
        return self.state.map.snapshot()

    def shards_of(self, name: str) -> tuple[ShardDescriptor, ...]:
        table = self.state.map.table(name)
        return self.state.map.shards_of(table.table) if table is not None else ()

    def serves(self, name: str) -> bool:
        """Whether the map shows the real leader of every shard in the table."""
        shards = self.shards_of(name)
        return bool(shards) and all(
            info.leader and self.groups[info.shard].info.leader == info.leader for info in shards
        )

    def orders_to(self, name: str, kind: type[Message]) -> list[Message]:
        return [message for to, message in self.sent if to == name and isinstance(message, kind)]

    # Simulation -------------------------------------------------------------------------------------------------------

    def _messages_of(self, node: FakeNode) -> list[IncomingMessage]:
        reports = tuple([self._report(node, replica) for replica in node.replicas])
        if not node.registered:
            name, incarnation = NodeId(node.name), node.incarnation
            return [
                m.Register(
                    name, incarnation, node.cluster, node.address, node.zone, node.weight, node.protocol, reports
                )
            ]
        node.number += 1
        changed = tuple([report for report in reports if node.sent_reports.get(report.replica) != report])
        node.sent_reports.update((report.replica, report) for report in changed)
        name = NodeId(node.name)
        messages: list[IncomingMessage] = [m.NodeHeartbeat(name, node.incarnation, node.number, changed)]
        for shard, replica in node.deleted:
            messages.append(m.VersionedDeletion(name, shard, replica, node.highest_version))
        node.deleted.clear()
        closed = tuple([self.closed_shard(report.info.shard) for report in reports if self._leads_closed(report)])
        return [*messages, ClosedShards(closed)] if closed else messages

    def _leads_closed(self, report: m.ShardReport) -> bool:
        return report.is_leader and self.groups[report.info.shard].is_closed

    def closed_shard(self, shard: ShardId) -> ClosedShard:
        info, awaited = self.groups[shard].info, self.groups[shard].awaited
        return ClosedShard(shard, info.table, info.start, info.end, info.membership.version, len(awaited), awaited)

    def _report(self, node: FakeNode, replica: ReplicaId) -> m.ShardReport:
        info = self.groups[node.replicas[replica]].info
        if replica not in {member.replica for member in self.members_of(info.shard)}:
            info = msgspec.structs.replace(info, leader=ReplicaId(0))  # the replica has applied its own removal
        elif node.name in self.without_membership_change and replica in {
            voter.replica for voter in info.membership.voters
        }:
            old = msgspec.structs.replace(info.membership, version=0)
            info = info if info.leader == replica else msgspec.structs.replace(info, membership=old)
        rows = m.DAMAGED_ROWS if node.name in self.damaged else -1
        return m.ShardReport(replica, info, info.leader == replica, applied=1, rows=rows, bytes=-1)

    def _commit(self) -> None:
        """Commit and apply proposed commands until there are no more."""
        first = len(self.commands)
        while payloads := self.coordinator.propose():
            assert len(self.commands) - first < 20, "the coordinator proposes commands without end"
            (payload,) = payloads
            command = decode_command(payload)
            self.rows.apply(self.state.changes(command))
            took_effect = self.state.apply(command)
            self.commands.append(command)
            self.coordinator.applied(command, took_effect)

    def _deliver(self) -> None:
        self.events.extend(self.coordinator.events())
        by_source = {node.source: node for node in self.nodes.values()}
        for source, message in self.coordinator.outbox():
            node = by_source.get(source)
            if source == CLIENT:
                self.answers.append(message)
            if node is not None:
                self.sent.append((node.name, message))
                if node.alive and self.on_order(node, message):
                    self._execute(node, message)
        for changed in self.coordinator.broadcasts():
            for node in self.nodes.values():
                node.follower.on_broadcast(changed)

    def _execute(self, node: FakeNode, message: Message) -> None:
        match message:
            case m.Registered():
                node.registered, node.cluster = True, message.cluster
                node.sent_reports.clear()
                node.follower.on_snapshot(message.map)
            case m.RegisteredAgain():
                node.registered = True
                node.sent_reports.clear()
                node.follower.on_broadcast(message.map)
            case m.RegisterRefused():
                node.refused = message.what
            case m.HeartbeatAck():
                node.registered = node.registered and message.known
            case m.CreateReplica() if message.incarnation == node.incarnation:
                new = msgspec.structs.replace(message.info, leader=ReplicaId(0), term=0)  # the new log is empty
                self.groups.setdefault(message.info.shard, Group(new))
                node.replicas[message.replica] = message.info.shard
            case m.DropShard() if message.incarnation == node.incarnation:
                node.replicas.pop(message.replica, None)
                node.deleted.append((message.shard, message.replica))
                node.tombstones.add(message.replica)
            case m.CloseShard() if message.has_lost_majority:
                own = tuple([replica for replica, shard in node.replicas.items() if shard == message.shard])
                if not self.groups[message.shard].awaited:
                    self.coordinator.receive(node.source, ClosedShards((), own))
            case m.CloseShard():
                group = self.groups[message.shard]
                voters = group.info.membership.voters
                group.is_closed |= sum(map(self.is_alive, voters)) > len(voters) // 2
            case m.ChangeMember():
                self.groups[message.shard].change(message, self.is_alive)
                self._send_snapshots(message.shard)
            case m.NotifyRemovedReplica() if message.member not in self.members_of(message.shard):
                self._remove_replica(self.nodes[message.member.node], message.member.replica, message.shard)
            case m.SplitShard():
                self.split_group(message)
            case m.MergeShard():
                self.merge_groups(message)
            case m.TransferLeader():
                self.groups[message.shard].change_leader(message.target)

    def members_of(self, shard: ShardId) -> tuple[Member, ...]:
        membership = self.groups[shard].info.membership
        return (*membership.voters, *membership.learners)

    def split_group(self, order: m.SplitShard) -> None:
        """Split the shard. Live nodes create their replica of the new shard at once, others later."""
        group = self.groups[order.shard]
        if split_reject_reason(group.info, order.split):
            return
        right = right_of(group.info, order.split)
        self.groups[right.shard] = Group(right, group.is_closed)
        group.info = left_of(group.info, order.split)
        for member in right.membership.voters:
            is_applied = self.is_alive(member) and member.node not in self.without_split
            if is_applied and member.replica not in self.nodes[member.node].tombstones:
                self.nodes[member.node].replicas[member.replica] = right.shard

    def merge_groups(self, order: m.MergeShard) -> None:
        """Merge the source into the target, or abort the merge."""
        merge = order.merge
        target, source = self.groups[merge.target], self.groups[merge.source]
        if target.info.range_version != merge.target_version:
            return
        if order.abort or source_reject_reason(source.info, MergeState(), merge):
            version = target.info.range_version + 1
            target.info = msgspec.structs.replace(target.info, range_version=version)
            return
        target.info = merged_descriptor(target.info, merge)
        target.is_closed |= source.is_closed
        target.awaited += source.awaited
        for member in source.info.membership.voters:
            if self.is_alive(member) and member.node not in self.without_split:
                self._delete(self.nodes[member.node], member.replica)

    def _remove_replica(self, node: FakeNode, replica: ReplicaId, shard: ShardId) -> None:
        """Delete a replica that its group has removed. A missing replica is reported as deleted, too."""
        if node.alive and replica in node.replicas:
            self._delete(node, replica)
        elif node.alive:
            node.deleted.append((shard, replica))

    def _delete(self, node: FakeNode, replica: ReplicaId) -> None:
        node.deleted.append((node.replicas.pop(replica), replica))

    def _send_snapshots(self, shard: ShardId) -> None:
        """Give live learners a snapshot from the leader, except those that were deleted before (rule 22)."""
        for learner in self.groups[shard].info.membership.learners:
            if self.is_alive(learner) and learner.replica not in self.nodes[learner.node].tombstones:
                self.nodes[learner.node].replicas[learner.replica] = shard


def serving_cluster(*names: str) -> FakeCluster:
    """Return a cluster in which every shard of the default table has a leader."""
    cluster = FakeCluster(*(names or ("n1", "n2", "n3")))
    cluster.run_until(lambda: cluster.serves("default"))
    return cluster


def create(
    number: int, name: str, *, nonce: int = 9, replicas: int = 3, shards: int = 0, **more: object
) -> m.CreateTable:
    partitioner = more.get("partitioner", HASH)
    splits = more.get("splits", ())
    assert isinstance(partitioner, Partitioner)
    assert isinstance(splits, tuple)
    return m.CreateTable(number, nonce, name, partitioner, replicas, shards, splits)


def state_of(cluster: FakeCluster, name: str) -> NodeState:
    return cluster.state.map.nodes[NodeId(name)].state


def voters_of(cluster: FakeCluster) -> list[tuple[int, ...]]:
    return [tuple(sorted(voter.replica for voter in info.membership.voters)) for info in cluster.shards_of("default")]


def status_of(cluster: FakeCluster) -> dict[str, list[dict[str, object]]]:
    cluster.ask(m.StatsRequest(77))
    answer = cluster.answers.pop()
    assert isinstance(answer, m.StatusAnswer)
    figures: dict[str, list[dict[str, object]]] = msgspec.msgpack.decode(answer.metrics)
    return figures
