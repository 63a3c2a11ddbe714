"""Puts the role of the cluster into the logs of the shards that a node leads, and reports it (rule 120)."""

from collections.abc import Callable
from typing import Final

from zkv.core.multiraft.multiraft import LocalReplica, MultiRaft
from zkv.core.node.pending_writes import PendingWrites
from zkv.core.protocol.roles import ApplyRole, RoleApplied
from zkv.core.raft.messages import EntryKind
from zkv.core.raft.ready import EntryId
from zkv.core.raft.replica import Role
from zkv.core.shard.commands import EFFECT_NONE, Reason, Rejected
from zkv.core.shard.roles import ShardRole, encode_role
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.ids import ShardId

_TURN_MS: Final = 5
_CONFIRM_RETRY_MS: Final = 5


class RoleEntries:
    """Executes the coordinator's orders to apply a role.

    An order stays in `ordered` until its role is applied or this node no longer leads the shard. Until then, no write
    of that shard is acknowledged before its commit, because the role may reject it.
    """

    def __init__(
        self,
        host: MultiRaft[ShardStateMachine],
        pending: PendingWrites,
        is_paused: Callable[[ShardId], bool],
        end_waits: Callable[[str], None],
    ) -> None:
        self.ordered: dict[ShardId, ShardRole] = {}
        self._host = host
        self._pending = pending
        self._is_paused = is_paused
        self._end_waits = end_waits
        self._proposed: dict[ShardId, EntryId] = {}
        self._changing: set[ShardId] = set()  # the shards that become a standby, whose waiting reads must end

    def order(self, command: ApplyRole) -> None:
        """Note an order, which `run` executes."""
        self.ordered[command.shard] = max(command.role, self.ordered.get(command.shard, command.role))

    def next_ms(self) -> int:
        """When `run` must be called at the latest, while there are orders."""
        return self._host.now_ms + _TURN_MS

    def run(self) -> list[RoleApplied]:
        """Propose the missing entries, and return a report for each order that is done."""
        if not self.ordered:
            return []
        reports: list[RoleApplied] = []
        for shard, wanted in list(self.ordered.items()):
            hosted = self._host.hosted.get(shard)
            machine = hosted.machine if hosted is not None and hosted.replica.role is Role.LEADER else None
            if hosted is not None and machine is not None:
                if machine.role < wanted:
                    self._propose(hosted, machine, wanted)
                    continue
                own = machine.descriptor
                reports.append(RoleApplied(shard, own.start, own.end, own.membership.version, machine.role))
            del self.ordered[shard]
            self._proposed.pop(shard, None)
        if not self._changing.issubset(self.ordered):
            self._changing.intersection_update(self.ordered)
            self._end_waits("the role of the cluster has changed")
        return reports

    def _propose(self, hosted: LocalReplica[ShardStateMachine], machine: ShardStateMachine, wanted: ShardRole) -> None:
        shard = hosted.shard
        if wanted.is_standby:
            self._changing.add(shard)
        proposed, queue = self._proposed.get(shard), self._pending.queues.get(shard)
        if proposed is not None and proposed.term == hosted.replica.term and proposed.index > machine.applied.index:
            return
        if machine.merging.state.is_busy or self._is_paused(shard) or (queue is not None and queue.has_early_replies):
            return
        entry = self._host.activate(hosted).propose(EntryKind.ROLE, encode_role(wanted))
        if entry is not None:
            self._proposed[shard] = EntryId(entry.index, entry.term)

    def confirmed(self, hosted: LocalReplica[ShardStateMachine], rejection: Rejected) -> Rejected:
        """Return the rejection, but make that of a role temporary if the shard may have a later role already."""
        if rejection.reason is not Reason.ACCESS_DENIED:
            return rejection
        replica = self._host.activate(hosted)
        if replica.is_current and replica.has_quorum_contact:
            return rejection
        replica.wake()
        return Rejected(rejection.id, Reason.UNAVAILABLE, EFFECT_NONE, rejection.detail, retry_ms=_CONFIRM_RETRY_MS)
