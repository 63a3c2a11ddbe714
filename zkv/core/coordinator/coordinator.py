"""A coordinator: a replica of the coordinator group, with the shard map as state machine, and the placement driver.

`core.coordinator.turn` runs its turns. Only committed and applied changes are published (rule 24). `group.bootstrap`
forms the coordinator group, `group.membership` changes it, and `group.leadership` follows its leader.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace

from zkv import limits
from zkv.core.coordinator.group.bootstrap import GroupBootstrap, bootstrap_reply
from zkv.core.coordinator.group.distances import Distances
from zkv.core.coordinator.group.leadership import LeadershipChange, LeadershipTracker, known_leader
from zkv.core.coordinator.group.map_state_machine import MapStateMachine, migrate_rows
from zkv.core.coordinator.group.membership import generation_of, next_membership_change
from zkv.core.coordinator.group.peers import CoordinatorPeers
from zkv.core.coordinator.incoming_messages import IncomingMessage
from zkv.core.coordinator.placement_driver import PlacementDriver
from zkv.core.coordinator.recovery.new_group import NewGroup
from zkv.core.coordinator.state.state import CoordinatorState, MapCommand, decode_command
from zkv.core.coordinator.status import Figure
from zkv.core.message import Message
from zkv.core.multiraft.bulk.transfers import BulkTransfers
from zkv.core.multiraft.election_time import ElectionTime
from zkv.core.multiraft.interfaces import RecoveredReplica
from zkv.core.multiraft.link_monitor import LinkMonitor
from zkv.core.multiraft.multiraft import Effects, LocalReplica, MultiRaft
from zkv.core.multiraft.orphan_learners import OrphanLearners
from zkv.core.multiraft.snapshots import SnapshotStreams
from zkv.core.protocol.cluster_recovery import RecoverCluster, SurveyRequest
from zkv.core.protocol.coordinator_group import (
    GROUP,
    BootstrapGroup,
    CoordinatorHello,
    CoordinatorInfo,
    GroupMessage,
    RemovedFromGroup,
)
from zkv.core.protocol.frames import BulkPiece, BulkReceipt, PeerFrame
from zkv.core.protocol.messages import NodeHeartbeat, Register
from zkv.core.protocol.recovery_notices import RecoveryNotices
from zkv.core.raft.membership import find
from zkv.core.raft.messages import (
    AppendReply,
    AppendRequest,
    Entry,
    EntryKind,
    Member,
    Membership,
    TimeoutNow,
    VoteReply,
    VoteRequest,
)
from zkv.core.raft.ready import Rng, Timing
from zkv.core.raft.replica import Role
from zkv.core.shard import records
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shard.key_layout import PinningReader, WriteBatch
from zkv.core.shardmap.messages import CoordinatorAddresses, MapDelta, MapVersion
from zkv.core.snapshot.messages import (
    ResumeCredit,
    SnapshotChunk,
    SnapshotCredit,
    SnapshotDigest,
    SnapshotInstalled,
    SnapshotOffer,
)
from zkv.ids import NodeId, ReplicaId, ShardId, TableId

__all__ = ["GROUP", "Coordinator", "CoordinatorTurn"]

_RAFT = (AppendRequest, AppendReply, VoteRequest, VoteReply, TimeoutNow)
_SNAPSHOT = (SnapshotOffer, SnapshotChunk, SnapshotCredit, SnapshotInstalled, ResumeCredit, SnapshotDigest)
_GROUP_CHECK_MS = 200  # interval between two steps of a membership change of the coordinator group
_SNAPSHOT_POLL_MS = 20
_FORMER_MS = 10_000  # how long the links to dismissed coordinators stay open


@dataclass(slots=True)
class CoordinatorTurn:
    """The output of a turn, in the order in which the process must handle it."""

    effects: Effects
    answers: list[tuple[bytes, Message]]
    broadcasts: list[MapDelta | MapVersion | CoordinatorAddresses]
    group_messages: list[tuple[NodeId, GroupMessage]] = field(default_factory=list)  # to other coordinators


class Coordinator:
    """One coordinator: it replicates the shard map with the others, and runs the placement driver while it leads.

    Invariants:

    - `state` changes only by committed entries or a snapshot
    - a leader without a lease sends nothing to nodes and clients
    - a data directory takes part in the creation of the coordinator group at most once

    `host` runs the one replica, and `state` is what that replica has applied. `driver` makes the decisions. `peers`
    knows the other coordinators, and `leadership` whether this one leads.

    The arguments of the constructor:

    - `incarnation` identifies the data directory.
    - `given` lists the configured coordinators, including this one.
    - `gauges` returns metrics of the process, for `figures`.
    - With `new_cluster`, a leader without a map founds a cluster at once, and does not look for nodes that have one.
    """

    def __init__(
        self,
        me: NodeId,
        incarnation: int,
        rows: PinningReader,
        rng: Rng,
        timing: Timing,
        *,
        given: tuple[CoordinatorInfo, ...],
        gauges: Callable[[], Mapping[str, Figure]] = dict,
        new_cluster: bool = True,
    ) -> None:
        self.state = CoordinatorState()
        self.host: MultiRaft[MapStateMachine] = MultiRaft(
            rows=rows, rng=rng, timing=_without_hibernation(timing), make_machine=self._make_machine, apply=self._apply
        )
        self.links = LinkMonitor()
        self.transfers = BulkTransfers(self.links, rng)
        self.snapshot_streams: SnapshotStreams[MapStateMachine] = SnapshotStreams(self.host, _unknown_size)
        self.orphan_learners: OrphanLearners[MapStateMachine] = OrphanLearners(self.host)
        self._election_time = ElectionTime(self.host)
        self._distances = Distances()
        self.leadership = LeadershipTracker()
        self.peers = CoordinatorPeers(me, incarnation, given)
        self.driver = PlacementDriver(
            self.state,
            rng=rng,
            now_ms=0,
            coordinators=tuple(info.address for info in given),
            publishers=tuple(info.publish for info in given),
            name=me,
            given=given,
            gauges=self.figures,
        )
        self.driver.search.is_over = new_cluster
        self.driver.requests.cluster_protocol.stated = lambda: self.peers.protocols(self.state.coordinators)
        self._new_group = NewGroup(self.host, self.state, self.peers, self.driver.search)
        self.driver.answer_recovery = self._answer_recovery
        self._former: dict[NodeId, tuple[str, int]] = {}  # members of earlier groups, under names of their own
        self._former_until_ms = 0
        self._gauges = gauges
        self._me = me
        self._incarnation = incarnation
        self._rows = rows
        self._bootstrap = GroupBootstrap(self.peers.info, incarnation, given)
        self._group_messages: list[tuple[NodeId, GroupMessage]] = []
        self._recoveries = RecoveryNotices()
        self._notices: list[tuple[bytes, Message]] = []  # they precede a refusal, and need no lease
        self._has_begun = False  # this data directory has or had a replica, or one is being created
        self._group_check_at_ms = 0
        self._durable = (0, 0)  # index of the last flushed entry, and when that last changed
        self._events: list[str] = []

    def load(self, recovered: Mapping[ReplicaId, RecoveredReplica], now_ms: int) -> None:
        """Load the replica from the data directory.

        With an empty one, create the coordinator group if this is its only member. Raises LostStateError.
        """
        self._election_time.load()
        self.host.load(recovered, now_ms)
        hosted = self.host.hosted.get(GROUP)
        if hosted is not None and hosted.machine is not None:
            migrate_rows(self._rows, hosted.machine.space, self.host.effects.changes)
        self._new_group.load()
        self._has_begun = bool(recovered) or next(iter(self._rows.scan(b"d", b"e")), None) is not None
        self._try_bootstrap()

    # A turn ---------------------------------------------------------------------------------------------------------

    def tick(self, now_ms: int) -> None:
        """Begin a turn: advance the clock, follow changes of leadership, and do the periodic work that is due.

        `now_ms` must have been read after the last message of the turn was received.
        """
        self.host.tick(now_ms)
        now_ms = self.host.now_ms
        self.snapshot_streams.begin(now_ms)
        hosted = self.hosted
        if hosted is not None:
            self.host.activate(hosted)
        self._leadership_changed(self.leadership.update(hosted))
        self._election_time.change(max(self.state.election_ms, self._distances.election_ms(now_ms)))
        self._election_time.run()
        self.driver.tick(now_ms)
        self._events += self.orphan_learners.delete_expired(now_ms, self.snapshot_streams.receiving())
        self._send_hellos(now_ms)
        if self._former and now_ms >= self._former_until_ms:
            self._former.clear()
        has_leader = self.leadership.leading or bool(known_leader(hosted))
        self.peers.log_missing_leader(now_ms, has_leader=has_leader, wanted=self.state.coordinators)
        if self.leadership.leading and now_ms >= self._group_check_at_ms:
            self._group_check_at_ms = now_ms + _GROUP_CHECK_MS
            self._change_group(now_ms)
            self._check_disk(now_ms)

    def receive(self, source: bytes, message: IncomingMessage | PeerFrame | GroupMessage) -> None:
        """Handle a message of a node, a client or another coordinator."""
        match message:
            case PeerFrame():
                self._peer_frame_received(message)
            case CoordinatorHello():
                self._hello_received(message)
            case BootstrapGroup():
                self._bootstrap_received(message)
            case RemovedFromGroup():
                self._removal_received(message)
            case _:
                if isinstance(message, Register | NodeHeartbeat):
                    notice = self._recoveries.reply_to(message, self.state.map)
                    self._notices += [] if notice is None else [(source, notice)]
                if not self.leadership.leading:
                    self.driver.leader = self._address_of(known_leader(self.hosted))
                self.driver.receive(source, message)

    def turn(self) -> CoordinatorTurn:
        """End the turn: propose the driver's next map command, and return what the process must write and send.

        A leader without a lease returns no replies or broadcasts. The driver keeps them until the lease holds.
        """
        hosted = self.hosted
        if hosted is not None and hosted.replica.role is Role.LEADER:
            for payload in self.driver.propose():
                index = self.host.activate(hosted).propose(EntryKind.COMMAND, payload)
                if index is None:  # leadership is being transferred
                    self.driver.applied(decode_command(payload), took_effect=False)
        effects, wanted = self.host.turn()
        for replica, member in wanted:
            self.snapshot_streams.request(replica, member)
        group_messages, self._group_messages = self._group_messages, []
        notices, self._notices = self._notices, []
        if self.leadership.leading and not self.leadership.has_lease:
            return CoordinatorTurn(effects, notices, [], group_messages)  # the driver keeps its output
        return CoordinatorTurn(effects, notices + self.driver.outbox(), self.driver.broadcasts(), group_messages)

    def drain_leaders(self) -> bool:
        """Start or continue the transfer of leadership before a clean stop.

        Return True if there is nothing to wait for: this coordinator does not lead, or no other voter replies.
        """
        hosted = self.hosted
        if hosted is None or hosted.replica.role is not Role.LEADER:
            return True
        return not self._transfer(hosted)

    def next_ms(self) -> int:
        """Return the time, on the process's clock, of the next turn if no message arrives."""
        due_ms = min(self.host.next_deadline_ms(), self.peers.next_ms())
        if self.leadership.leading:
            due_ms = self.driver.liveness.next_ms(due_ms)
        if self.snapshot_streams.busy:
            due_ms = min(due_ms, self.host.now_ms + _SNAPSHOT_POLL_MS)
        return due_ms - self.host.clock.shift_ms

    @property
    def is_resting(self) -> bool:
        """Whether this coordinator leads with a lease, and needs no turn before `next_ms` unless a message arrives."""
        return self.leadership.has_lease and self.driver.is_resting

    @property
    def hosted(self) -> LocalReplica[MapStateMachine] | None:
        """The coordinator's replica, or None if it is not in the coordinator group."""
        return self.host.hosted.get(GROUP)

    def addresses(self) -> dict[NodeId, tuple[str, int]]:
        """Return address and incarnation of each known other coordinator."""
        return self.peers.addresses(self.state.coordinators) | self._former

    def events(self) -> list[str]:
        """Return the log lines since the last call."""
        events, self._events = self._events + self.peers.drain_events() + self.driver.events(), []
        return events

    def figures(self) -> dict[str, Figure]:
        """Return the status of this coordinator and of the coordinator group."""
        hosted = self.hosted
        replica = hosted.replica if hosted is not None else None
        membership = replica.membership if replica is not None else Membership(0, ())
        progress = dict(replica.progress()) if replica is not None else {}
        return {
            "coordinator": self._me,
            "term": replica.term if replica is not None else 0,
            "replica": replica.id if replica is not None else 0,
            "leader": self._me if self.leadership.leading else known_leader(hosted),
            "coordinators": self.peers.rows(
                membership, self.state.coordinators, progress, leading=self.leadership.leading, now_ms=self.host.now_ms
            ),
            "failed_logins": self.driver.access.clients.failed_logins,
            **self._gauges(),
        }

    # The coordinator group ------------------------------------------------------------------------------------------

    def _peer_frame_received(self, frame: PeerFrame) -> None:
        """Handle the Raft and snapshot messages in a frame of another coordinator.

        Drop the frame if it is for another data directory (rule 1), or if `links` refuses its protocol version.
        """
        self.links.follow_finished(self.state.map.finished)
        if frame.incarnation != self._incarnation or not self.links.received(frame, self.host.now_ms):
            return
        self._distances.received(frame, self.host.now_ms)
        for message in frame.messages:
            if isinstance(message, _RAFT):
                self.host.step(message, frame.sender)
            elif isinstance(message, _SNAPSHOT):
                self.snapshot_streams.receive(message)
            elif isinstance(message, BulkPiece | BulkReceipt):
                self._peer_frame_received(self.transfers.receive(message, frame, self.host.effects, self.host.now_ms))

    def _answer_recovery(self, request: SurveyRequest | RecoverCluster) -> Message:
        reply = self._new_group.answer(request)
        if self.host.lifecycle.creating:
            self._has_begun = True
            self._leadership_changed(self.leadership.update(self.hosted))
        return reply

    def _dismiss(self, hello: CoordinatorHello, membership: Membership) -> None:
        """Tell a member of an earlier coordinator group to delete its replica, so that this group never leads again.

        A present member may have the same name at another address.
        """
        name = NodeId(f"{hello.name}#former")
        self._former[name] = (hello.info.address, hello.incarnation)
        self._former_until_ms = self.host.now_ms + _FORMER_MS
        member = Member(hello.replica, hello.name, hello.incarnation)
        self._group_messages.append((name, RemovedFromGroup(member, membership.version)))

    def _send_hellos(self, now_ms: int) -> None:
        if self.host.lifecycle.creating and self.driver.search.ordered is not None:
            return  # a hello without a replica would let empty coordinators found a group
        hosted = self.hosted
        replica = hosted.replica.id if hosted is not None else ReplicaId(0)
        self._group_messages += self.peers.hellos(now_ms, replica, self.state.coordinators)

    def _hello_received(self, hello: CoordinatorHello) -> None:
        """Record another coordinator's hello, unless it is refused.

        Without a local replica, this tries to create the coordinator group. With one, it invites a founding member that
        lacks its replica, or tells a former member that it was removed.
        """
        if self.peers.refuses(hello, self.state.map.finished):
            return
        hosted = self.hosted
        membership = hosted.replica.membership if hosted is not None else Membership(0, ())
        if hello.replica and generation_of(hello.replica) < generation_of(membership.version):
            self._dismiss(hello, membership)
        if not self.peers.hello_received(hello, membership, self.host.now_ms):
            return
        self.driver.known_addresses[hello.name] = hello.info
        if hosted is None:
            self._try_bootstrap()
            return
        invitation = bootstrap_reply(hello, membership)
        if invitation is not None:
            self._group_messages.append((hello.name, invitation))
        elif hello.replica and find(membership, hello.replica) is None and self._all_have_membership(hosted):
            removed = Member(hello.replica, hello.name, hello.incarnation)
            self._group_messages.append((hello.name, RemovedFromGroup(removed, membership.version)))

    def _all_have_membership(self, hosted: LocalReplica[MapStateMachine]) -> bool:
        """Whether this coordinator leads with a lease, and all members have the last membership entry.

        Only then is a removed replica no longer needed.
        """
        machine = hosted.machine
        matches = [match for _, match in hosted.replica.progress()]
        return self.leadership.has_lease and machine is not None and min(matches) >= machine.changed_at

    def _try_bootstrap(self) -> None:
        """Create the coordinator group, if that is this coordinator's task and all others agree."""
        membership = None if self._has_begun else self._bootstrap.decided(self.peers.known)
        if membership is not None:
            self._create_replica(membership.voters[0], membership)

    def _bootstrap_received(self, invitation: BootstrapGroup) -> None:
        own = None if self._has_begun else self._bootstrap.accepted(invitation, self.peers.known)
        if own is not None:
            self._create_replica(own, invitation.membership)

    def _create_replica(self, own: Member, membership: Membership) -> None:
        self._has_begun = True
        self.host.lifecycle.create(own.replica, ShardDescriptor(GROUP, TableId(0), b"", b"", 1, membership))
        if len(membership.voters) > 1:
            names = ", ".join(voter.node for voter in membership.voters)
            self._events.append(f"the coordinator group is created: {names}")

    def _removal_received(self, removal: RemovedFromGroup) -> None:
        """Delete this coordinator's replica, which the leader has removed (rule 22).

        The notice is ignored if it names another incarnation or replica, or is older than the replica's membership.
        It is also ignored if this coordinator has no replica, or the replica is installing a snapshot.
        """
        hosted = self.hosted
        if hosted is None or hosted.installing or removal.member.incarnation != self._incarnation:
            return
        members = hosted.replica.membership
        if hosted.replica.id != removal.member.replica or members.version > removal.version:
            return
        self.host.lifecycle.destroy(hosted)
        self._new_group.finish()
        self._events.append(f"coordinator {self._me} was removed from the group")

    def _change_group(self, now_ms: int) -> None:
        """As the leader, propose the next membership change toward the wanted coordinators.

        If that change concerns this coordinator's own replica, transfer the leadership instead.
        """
        hosted = self.hosted
        if hosted is None or not self.leadership.has_lease or not self.state.coordinators:
            return
        membership = hosted.replica.membership
        self.driver.requests.coordinators.members = membership
        step = next_membership_change(membership, self.state.coordinators, self.peers.active_incarnations(now_ms))
        if step is None:
            return
        replica = self.host.activate(hosted)
        if step.member.replica == replica.id:
            self._transfer(hosted)
            return
        reject_reason = replica.propose_membership(step.action, step.member, membership.version)
        if reject_reason is None:
            change = f"{step.action} coordinator {step.member.node} as replica {step.member.replica}"
            self._events.append(f"the coordinator group changes: {change}")

    def _check_disk(self, now_ms: int) -> None:
        """As the leader, transfer leadership if the local disk is stalled: it delays all map changes."""
        hosted = self.hosted
        if hosted is None:
            return
        durable = dict(hosted.replica.progress()).get(hosted.replica.id, 0)
        if durable != self._durable[0] or not hosted.replica.majority_is_ahead:
            self._durable = (durable, now_ms)
        elif now_ms - self._durable[1] >= limits.DISK_STALL_MS:
            self._transfer(hosted)

    def _transfer(self, hosted: LocalReplica[MapStateMachine]) -> bool:
        """Start or continue a transfer of leadership to the replying voter with the longest log.

        Return False if no voter replies.
        """
        replica = self.host.activate(hosted)
        voters = {voter.replica for voter in replica.membership.voters} - {replica.id}
        candidates = sorted((match, peer) for peer, match in replica.progress() if peer in voters)
        return any(replica.transfer_leadership(peer) for _, peer in reversed(candidates))

    # Leading --------------------------------------------------------------------------------------------------------

    def _leadership_changed(self, change: LeadershipChange) -> None:
        if change in (LeadershipChange.ENDED, LeadershipChange.RESTARTED):
            self.driver.stop_leading()
        if change in (LeadershipChange.BEGAN, LeadershipChange.RESTARTED):
            self.driver.start_leading()
        if change is not LeadershipChange.NONE and not self.driver.is_single_coordinator:
            self._events.append(
                f"coordinator {self._me} {'is the leader' if self.leadership.leading else 'is no longer the leader'}"
            )

    def _address_of(self, name: NodeId) -> str:
        info = self.state.coordinators.get(name) or self.driver.known_addresses.get(name)
        return info.address if info is not None else ""

    def _apply(self, hosted: LocalReplica[MapStateMachine], entry: Entry, changes: WriteBatch) -> None:
        machine = hosted.machine
        assert machine is not None
        machine.apply(entry, changes, self._applied)

    def _applied(self, command: MapCommand, took_effect: bool) -> None:
        if command.cluster:
            self._new_group.finish()
        self.driver.applied(command, took_effect)

    def _make_machine(self, replica: ReplicaId, descriptor: records.ReplicaRecord) -> MapStateMachine:
        machine = MapStateMachine(replica, descriptor, self._rows, self.state)
        self.driver.state_replaced()
        return machine


def _unknown_size(shard: ShardId) -> int:
    """Return -1. The size of the map is not measured, since it is small."""
    del shard
    return -1


def _without_hibernation(timing: Timing) -> Timing:
    """Return the timing without hibernation, since the coordinator group monitors all nodes."""
    return replace(timing, hibernate_after_ms=0)
