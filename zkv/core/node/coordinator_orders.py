"""Executes the coordinator's commands on the replicas of a node. The shard decides (rule 24)."""

from zkv.core.multiraft.multiraft import LocalReplica, MultiRaft
from zkv.core.node.merge.merge_driver import MergeDriver
from zkv.core.node.registration import CoordinatorSession
from zkv.core.node.repair.last_resort import LastResort
from zkv.core.node.request_service import RequestService
from zkv.core.node.shard_closer import ShardCloser
from zkv.core.node.split_proposer import SplitProposer
from zkv.core.protocol import messages as m
from zkv.core.protocol.frames import ReplicaRemoved
from zkv.core.protocol.roles import ApplyRole
from zkv.core.raft.membership import find
from zkv.core.raft.replica import Role
from zkv.core.shard.roles import ROLE_RECORD, UNTIL_FIRST_ROLE, encode_role
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.ids import ShardId


class CoordinatorOrders:
    """Executes the commands for one node, each only if it still applies. The methods return a log line, or ""."""

    def __init__(
        self,
        host: MultiRaft[ShardStateMachine],
        registration: CoordinatorSession,
        *,
        merges: MergeDriver,
        splits: SplitProposer,
        service: RequestService,
        closer: ShardCloser,
        last_resort: LastResort,
    ) -> None:
        self._host = host
        self._incarnation = registration.identity.incarnation
        self._registration = registration
        self._merges = merges
        self._splits = splits
        self._service = service
        self._closer = closer
        self._last_resort = last_resort
        self._last_line: dict[ShardId, str] = {}  # the last log line about the members of each shard

    def execute(self, command: m.NodeCommand) -> str:
        """Execute one command of the coordinator if it still applies. Return a log line, or "".

        A command to close, split or merge a shard, or to apply a role, is passed on to the part that does this work.
        """
        match command:
            case m.CreateReplica() | m.DropShard() if command.incarnation != self._incarnation:
                return ""
            case m.CreateReplica():
                return self._create(command)
            case m.CloseShard():
                self._closer.ordered(command)
                return ""
            case ApplyRole():
                self._service.roles.order(command)
                return ""
            case m.DropShard():
                return "" if self._must_stay(command) else self._drop(command)
            case m.ChangeMember():
                return self._change_member(command)
            case m.PromoteReplica():
                return self._promote(command)
            case m.TransferLeader():
                hosted = self._host.hosted.get(command.shard)
                if hosted is not None:
                    self._host.activate(hosted).transfer_leadership(command.target)
                return ""
            case m.NotifyRemovedReplica():
                return self._notify_removed(command)
            case m.SplitShard():
                self._splits.ordered(command)
                return ""
            case m.MergeShard():
                self._merges.ordered(command)
                return ""

    def on_replica_removed(self, message: ReplicaRemoved) -> str:
        """Delete a local replica that its shard's leader reports as removed (rule 22). Return a log line, or "".

        The report is ignored while the replica installs a snapshot, or if its own membership is newer, or as new and
        has it. If the replica is gone already, drop its partial snapshot and tell the coordinator once the deletion is
        durable. Replica ids are never reused, so a late report stays true.
        """
        lifecycle = self._host.lifecycle
        hosted = lifecycle.replica(message.target)
        if hosted is None:
            lifecycle.drop_partial_snapshot(message.target)
            if lifecycle.settled(message.target):
                self._registration.on_replica_deleted(message.shard, message.target)
            return ""
        members = hosted.replica.membership
        if hosted.shard != message.shard or hosted.installing or members.version > message.version:
            return ""
        if members.version == message.version and find(members, message.target) is not None:
            return ""
        self._destroy(hosted)
        return f"shard {message.shard}: replica {message.target} was removed from its group and deleted"

    def _create(self, command: m.CreateReplica) -> str:
        """Create a replica, once (rule 1). In a standby, it serves nothing until its log has the role (rule 120)."""
        held = self._service.follower.map
        metadata = {ROLE_RECORD: encode_role(UNTIL_FIRST_ROLE)} if held is not None and held.role.is_standby else {}
        created = self._host.lifecycle.create(command.replica, command.info, metadata=metadata.items())
        return f"shard {command.info.shard}: replica {command.replica} created" if created else ""

    def _must_stay(self, command: m.DropShard) -> bool:
        """Whether the replica's deletion must wait for a merge's outcome or for leases of caches.

        Both checks run, because each also starts the work that ends its wait, such as revoking leases.
        """
        replica = command.replica
        return any([self._merges.awaits_outcome(replica), self._service.grants.delays_drop(replica)])

    def _drop(self, command: m.DropShard) -> str:
        """Delete a replica of a dropped table, unless it is installing a snapshot.

        If the replica is gone already, store its tombstone and report the deletion to the coordinator.
        """
        lifecycle = self._host.lifecycle
        hosted = lifecycle.replica(command.replica)
        if hosted is None:
            lifecycle.drop_partial_snapshot(command.replica)
            if lifecycle.settled(command.replica):
                lifecycle.add_tombstone(command.shard, command.replica)  # the command to create it may still arrive
                self._registration.on_replica_deleted(command.shard, command.replica)
            return ""
        if hosted.installing:
            return ""  # the rows that are being installed would stay; the coordinator sends the command again
        self._destroy(hosted)
        return f"shard {command.shard}: replica {command.replica} dropped with its table"

    def _destroy(self, hosted: LocalReplica[ShardStateMachine]) -> None:
        self._registration.deleted_versions.add(hosted, self._host.effects.changes)
        self._host.lifecycle.destroy(hosted)

    def _promote(self, command: m.PromoteReplica) -> str:
        """Start an election that makes a local replica the only voter of a shard that has lost its majority."""
        hosted = self._host.lifecycle.replica(command.replica)
        if command.incarnation != self._incarnation or hosted is None or hosted.installing or hosted.is_empty:
            return ""
        if hosted.damaged is not None:
            return self._last_resort.accept(hosted, command.version)
        replica, timing = self._host.activate(hosted), self._host.timing
        if replica.has_leader_contact and timing.election_ms > timing.election_ms_min:
            return ""  # its promise can outlast the time after which the leader's node counts as down (rule 78)
        if not replica.recover_alone(command.version):
            return ""
        return f"shard {command.shard}: an administrator makes replica {command.replica} the only one"

    def _change_member(self, command: m.ChangeMember) -> str:
        """Propose one membership change if this node leads the shard and the change is allowed now.

        Return a log line with the change and any reason for its refusal. Return "" if this node does not lead, or if
        the line equals the shard's last one.
        """
        hosted = self._host.hosted.get(command.shard)
        if hosted is None or hosted.replica.role is not Role.LEADER:
            return ""
        replica = self._host.activate(hosted)
        refusal = replica.propose_membership(command.action, command.member, command.expected, command.voters_min)
        what = f"shard {command.shard}: {command.action} replica {command.member.replica} on {command.member.node}"
        line = f"{what}: {refusal}" if refusal else what
        before, self._last_line[command.shard] = self._last_line.get(command.shard), line
        return line if line != before else ""  # the coordinator repeats a command until it is done

    def _notify_removed(self, command: m.NotifyRemovedReplica) -> str:
        """As the leader, notify a removed replica, if the applied membership confirms the removal."""
        hosted, member = self._host.hosted.get(command.shard), command.member
        if hosted is None or hosted.replica.role is not Role.LEADER:
            return ""
        members = hosted.replica.membership
        if find(members, member.replica) is not None:
            return ""
        self._host.send(member, ReplicaRemoved(command.shard, hosted.replica.id, member.replica, members.version))
        return f"shard {command.shard}: notified replica {member.replica} on {member.node} of its removal"
