"""The second step of a drop, after `closing`: the replicas are deleted, and the name becomes free (rule 38).

A node that the coordinator cannot reach may still serve clients with an old map. So a shard is gone only when its
remaining replicas are too few for a majority, and a lease of one of them has ended.
"""

from collections.abc import Callable, Iterator, Mapping
from itertools import islice
from typing import Final

from zkv.core.coordinator.nodes.liveness import Liveness
from zkv.core.coordinator.state.split_plan import shards_being_created
from zkv.core.coordinator.state.state import CoordinatorState
from zkv.core.protocol.messages import ReplicaDeleted, VersionedDeletion
from zkv.core.raft.messages import Member
from zkv.core.raft.quorum import majority
from zkv.core.shard.descriptor import ShardDescriptor, ShardState, members_of
from zkv.core.shard.split import right_of
from zkv.core.shardmap.lost_disks import is_lost
from zkv.core.shardmap.messages import NodeState
from zkv.ids import NodeId, ReplicaId, ShardId, TableId

DELETIONS_MAX: Final = 1_000  # replicas that are ordered to delete themselves at a time


class TableDrops:
    """Tracks which replicas of dropped tables are deleted, and decides when a table is gone.

    The reports are kept only in memory. A new leader orders the deletions again, and so gets them again.
    """

    def __init__(self, state: CoordinatorState, liveness: Liveness) -> None:
        self.deleted: dict[ReplicaId, bool] = {}  # True: the report had a version
        self._state = state
        self._liveness = liveness
        self._minority_since_ms: dict[ShardId, int] = {}
        self._basis: object = None  # the map that the next two were computed for
        self._members: set[ReplicaId] = set()
        self._unfinished: dict[ShardId, ShardDescriptor] = {}

    def clear(self) -> None:
        """Forget all reports."""
        self.deleted.clear()
        self._minority_since_ms.clear()
        self._basis = None

    def record(self, report: ReplicaDeleted) -> None:
        """Record that a node has deleted a replica of a dropped shard, and whether it reported a row version."""
        info = self.unfinished().get(report.shard)
        if report.replica in self._members:
            self.deleted[report.replica] = isinstance(report, VersionedDeletion) or self.deleted.get(
                report.replica, False
            )
        if info is not None and not self._has_replicas(info):
            del self._unfinished[info.shard]

    def unfinished(self) -> Mapping[ShardId, ShardDescriptor]:
        """Return, by id, the shards being dropped that have a replica that is not reported as deleted.

        The reports of shards that have left the map are forgotten.
        """
        basis = (self._state.map, self._state.map.version)
        if basis != self._basis:
            shards, since = self.shards(), self._minority_since_ms
            self._basis, self._members = basis, {member.replica for info in shards for member in members_of(info)}
            self.deleted = {replica: known for replica, known in self.deleted.items() if replica in self._members}
            self._minority_since_ms = {info.shard: since[info.shard] for info in shards if info.shard in since}
            self._unfinished = {info.shard: info for info in shards if self._has_replicas(info)}
        return self._unfinished

    def shards(self) -> list[ShardDescriptor]:
        """The shards that are being dropped, with those that a split may have created without a report."""
        dropping = {info.shard: info for info in self._state.map.in_state(ShardState.DROPPING)}
        splits = [plan for plan in self._state.splits.values() if plan.shard in dropping and not plan.is_applied]
        return [*dropping.values(), *(right_of(dropping[plan.shard], plan.split) for plan in splits)]

    def shards_of(self, table: TableId) -> list[ShardDescriptor]:
        """Return the shards of one table that are being dropped."""
        return [info for info in self.shards() if info.table == table]

    def is_gone(self, table: TableId) -> bool:
        """Whether all replicas of the table on live nodes are deleted, and the others cannot serve.

        The others must have been a minority of their shard for longer than any lease (rule 78), counted from the first
        call that saw this. They are deleted as orphans when their nodes return.
        """
        shards = self._unfinished_of(table)
        if sum(1 for _ in islice(filter(self._awaits_report, shards), DELETIONS_MAX)) == DELETIONS_MAX:
            return False
        are_gone = [self._is_gone(info) for info in self._unfinished_of(table)]  # each call may begin a wait
        return all(are_gone)

    def are_versions_known(self, table: TableId) -> bool:
        """Whether the reports of deleted replicas cover the highest row version that the table has given.

        They do if each committed entry was in the log of a replica that has reported its version.
        """
        return not any(
            self._has_majority(info, lambda member: not self.deleted.get(member.replica))
            for info in self.shards_of(table)
        )

    def awaited_nodes(self, table: TableId) -> list[NodeId]:
        """Return the nodes that are down, and together may hold a majority of one of the table's shards.

        They may only be cut off and still serve clients, so the drop waits for them.
        """
        shard_map, unfinished = self._state.map, self.unfinished()
        down = [node.node for node in shard_map.nodes.values() if self._liveness.state_of(node) != NodeState.UP]
        on_down = {info.shard for node in down for info in shard_map.shards_on(node)}
        on_down.update(shards_being_created(self._state.splits.values()))
        shards = [unfinished[shard] for shard in on_down if shard in unfinished and unfinished[shard].table == table]
        shards = [info for info in shards if self._has_majority(info, self._is_unreachable)]
        return sorted({member.node for info in shards for member in members_of(info) if self._is_unreachable(member)})

    def _unfinished_of(self, table: TableId) -> Iterator[ShardDescriptor]:
        return (info for info in self.unfinished().values() if info.table == table)

    def _has_replicas(self, info: ShardDescriptor) -> bool:
        return any(member.replica not in self.deleted for member in members_of(info))

    def _awaits_report(self, info: ShardDescriptor) -> bool:
        return any(self._may_exist(member) and not self._is_unreachable(member) for member in members_of(info))

    def _is_gone(self, info: ShardDescriptor) -> bool:
        remaining = [member for member in members_of(info) if self._may_exist(member)]
        if not remaining:
            return True
        if self._has_majority(info, self._may_exist):
            return False
        now_ms = self._liveness.now_ms
        since_ms = self._minority_since_ms.setdefault(info.shard, now_ms)
        return now_ms - since_ms >= self._state.longest_promise_ms and all(map(self._is_unreachable, remaining))

    def _has_majority(self, info: ShardDescriptor, is_counted: Callable[[Member], bool]) -> bool:
        """Whether the members for which `is_counted` holds may be a majority of the shard's voters.

        The map may lack one membership change. So a majority after one voter's removal or one learner's promotion also
        counts.
        """
        voters, learners = info.membership.voters, info.membership.learners
        counted = sum(map(is_counted, voters))
        may_shrink = len(voters) > min(self._state.map.tables[info.table].replicas, 2)
        if counted >= majority(len(voters) - may_shrink):
            return True
        return counted + any(map(is_counted, learners)) >= majority(len(voters) + 1)

    def _may_exist(self, member: Member) -> bool:
        """Whether the node is in the cluster with the same data directory, and has not deleted the replica."""
        return member.replica not in self.deleted and not is_lost(self._state.map, member)

    def _is_unreachable(self, member: Member) -> bool:
        if not self._may_exist(member):
            return False
        return self._liveness.state_of(self._state.map.nodes[member.node]) != NodeState.UP
