"""Checks that a Raft group removes a healthy replica only when all remaining replicas are caught up (rule 11).

The check runs when a leader first applies a removal, and uses the disks. A replica that was caught up when the removal
was proposed has all earlier entries on its disk, except for at most one append. Removals of lost replicas, or of
replicas on nodes that are declared dead, are exempt. To wait for the others would only prolong the missing copy.
"""

from collections.abc import Callable, Mapping

from zkv import limits
from zkv.core.coordinator.state.state import CoordinatorState
from zkv.core.multiraft.interfaces import StateMachine
from zkv.core.multiraft.multiraft import LocalReplica
from zkv.core.raft.log import ENTRY_OVERHEAD_BYTES
from zkv.core.raft.messages import Entry, Member, Membership
from zkv.ids import ShardId
from zkv.lab.sim.environment.world import InvariantViolation
from zkv.lab.sim.processes.coordinator import SimCoordinator
from zkv.lab.sim.processes.node import SimNode


class RemovalChecker:
    """Checks each membership change. The operators in the coordinator's `state` give the reason of a removal."""

    def __init__(self, state: Callable[[], CoordinatorState], nodes: Mapping[str, SimNode | SimCoordinator]) -> None:
        self._state = state
        self._nodes = nodes

    def check[M: StateMachine](
        self, hosted: LocalReplica[M], before: Membership, after: Membership, entry: Entry
    ) -> None:
        """Raise InvariantViolation if the change removes a healthy voter while a remaining voter is not caught up.

        The leader has applied the change from `before` to `after` with `entry`.
        """
        removed = [voter for voter in before.voters if voter not in after.voters]
        if not removed or not self._is_healthy(hosted.shard, removed[0]):
            return
        lagging = [voter for voter in after.voters if not self._is_caught_up(hosted, voter, entry.index - 1)]
        if lagging:
            removal = f"shard {hosted.shard}: replica {removed[0].replica} on {removed[0].node} was removed"
            raise InvariantViolation(
                f"{removal} while {[voter.node for voter in lagging]} of {len(after.voters)} had not caught up"
            )

    def _is_healthy(self, shard: ShardId, member: Member) -> bool:
        node = self._nodes[member.node]
        if node.machine.data_dir.incarnation != member.incarnation:
            return False
        plans = [
            plan for plan in self._state().operators.values() if plan.shard == shard and member in plan.old_replicas
        ]
        return bool(plans) and not any(plan.cause.is_repair and not plan.rolling_back for plan in plans)

    def _is_caught_up[M: StateMachine](self, hosted: LocalReplica[M], voter: Member, index: int) -> bool:
        machine = self._nodes[voter.node].machine
        last_index = 0
        for folder in (machine.data_dir, *machine.lost_data_dirs):
            recovered = folder.expected_log.replicas.get(voter.replica)
            if recovered is not None:
                last_index = max(last_index, recovered.start[0] + len(recovered.entries))
        log_bytes = hosted.replica.log_bytes_between(last_index, index)
        # entries left the log cache since the proposal, so estimate by the entries that fit into one append
        if log_bytes is None:
            return index - last_index <= limits.APPEND_BYTES_MAX // ENTRY_OVERHEAD_BYTES
        return log_bytes <= limits.APPEND_BYTES_MAX
