"""Replica reports of the nodes, and the descriptors among them that are newer than the map (rule 24)."""

from collections.abc import Collection, Iterator, Mapping

from msgspec import structs

from zkv.core.coordinator.state.indexed_map import IndexedMap, MapCursor
from zkv.core.coordinator.state.split_plan import shards_being_created
from zkv.core.coordinator.state.state import CoordinatorState
from zkv.core.protocol.messages import ShardReport
from zkv.core.raft.messages import Member
from zkv.core.raft.quorum import majority
from zkv.core.shard.descriptor import ShardDescriptor, ShardState, have_common_keys, members_of
from zkv.core.shardmap.copies import Copies, copies_of
from zkv.core.shardmap.messages import NodeState
from zkv.core.shardmap.recoveries import is_from_before_recovery
from zkv.core.shardmap.shard_map import ShardMap, descriptor_epoch, is_live
from zkv.ids import NodeId, ReplicaId, ShardId, TableId


def merge_report(current: ShardDescriptor, reported: ShardDescriptor) -> ShardDescriptor:
    """Return the descriptor updated by a report. No part ever goes back, so a deposed leader cannot revert the map.

    Range and membership are ordered by epoch, the leader by term: a new leader can be known before the membership that
    it has not applied yet. A report without a leader never hides a known one. State and table come from the map only.
    """
    info = current
    if (reported.range_version, reported.membership.version) > (current.range_version, current.membership.version):
        info = structs.replace(info, membership=reported.membership)
        if reported.range_version > current.range_version:
            info = structs.replace(info, start=reported.start, end=reported.end, range_version=reported.range_version)
    if reported.leader and (reported.term > current.term or (reported.term == current.term and not current.leader)):
        info = structs.replace(info, leader=reported.leader, term=reported.term)
    assert descriptor_epoch(info) >= descriptor_epoch(current), "a report turned the map back"
    return info


class ReplicaReports:
    """Keeps what nodes report about their replicas, and finds where the reports differ from the map.

    A report never replaces one with a later epoch. The differences are descriptors that are newer than the map, and
    replicas that the map no longer has. `by_node` has the latest report of each replica, and `leading` the latest
    report of each shard's leader.
    """

    def __init__(self) -> None:
        self.by_node: dict[NodeId, dict[ReplicaId, ShardReport]] = {}
        self.leading: dict[ShardId, ShardReport] = {}
        self._newer: dict[ShardId, ShardDescriptor] = {}
        # the replicas of reported shards that the map lacks: dropped, or not published yet
        self._unknown_shards: dict[ShardId, dict[ReplicaId, NodeId]] = {}
        self._suspects: dict[ReplicaId, NodeId] = {}  # includes each reported replica that is no member by the map
        self._damaged: dict[ReplicaId, NodeId] = {}  # includes each replica whose last report says so
        self._cursor = MapCursor()

    def clear(self) -> None:
        """Forget all reports."""
        self.by_node.clear()
        self.leading.clear()
        self._newer.clear()
        self._unknown_shards.clear()
        self._suspects.clear()
        self._damaged.clear()

    def registered(self, node: NodeId, reports: tuple[ShardReport, ...], shard_map: IndexedMap) -> None:
        """Replace all earlier reports of the node by those of its registration."""
        self.by_node[node] = {}
        self.update(node, reports, shard_map)

    def update(self, node: NodeId, reports: tuple[ShardReport, ...], shard_map: IndexedMap) -> bool:
        """Store changed reports of a node. Return whether they may require a map change or a command."""
        stored = self.by_node[node]
        has_changes = False
        for report in reports:
            current = stored.get(report.replica)
            if current is not None and descriptor_epoch(report.info) < descriptor_epoch(current.info):
                continue  # a late message; the node knows that the newer report arrived and will not repeat it
            has_changes |= current is None
            stored[report.replica] = report
            if report.is_damaged:
                self._damaged[report.replica] = node
            if report.replica not in shard_map.members:
                self._suspects[report.replica] = node
            if report.info.shard not in shard_map.shards:
                self._unknown_shards.setdefault(report.info.shard, {})[report.replica] = node
            has_changes |= self._update_one(report, shard_map)
        return has_changes

    def _update_one(self, report: ShardReport, shard_map: ShardMap) -> bool:
        """Merge a report into the newest known descriptor of its shard. Return whether that is newer than the map.

        A leader's report also goes into `leading`. A shard that the map lacks or is dropping is ignored.
        """
        shard = report.info.shard
        shown = shard_map.shards.get(shard)
        if shown is None or shown.state == ShardState.DROPPING:
            return False
        self._record_leader_report(report)
        if report.info == shown and shard not in self._newer:
            return False  # as nearly all reports of a registration
        info = merge_report(self._newer.get(shard) or shown, report.info)
        if info == shown:
            return False
        self._newer[shard] = info
        return True

    def replica_deleted(self, node: NodeId, replica: ReplicaId) -> None:
        """Forget a replica that its node has deleted."""
        report = self.by_node.get(node, {}).pop(replica, None)
        leading = self.leading.get(report.info.shard) if report is not None else None
        if leading is not None and leading.replica == replica:  # no other replica has led since: the shard is deleted
            del self.leading[leading.info.shard]

    def has(self, member: Member) -> bool:
        """Whether the member's node has reported it. Reports belong to the node's current data directory."""
        return member.replica in self.by_node.get(member.node, {})

    def is_damaged(self, member: Member) -> bool:
        """Whether the member's last report says that it is damaged."""
        report = self.by_node.get(member.node, {}).get(member.replica)
        return report is not None and report.is_damaged

    def damaged_shards(self, shard_map: ShardMap) -> list[ShardDescriptor]:
        """Return the shards of the map that have a damaged replica, and are not being dropped."""
        found = [(node, report) for node, report in self._stored(self._damaged) if report.is_damaged]
        self._damaged = {report.replica: node for node, report in found}
        shards = [shard_map.shards.get(shard) for shard in sorted({report.info.shard for _, report in found})]
        return [info for info in shards if info is not None and info.state != ShardState.DROPPING]

    def copies(self, shard_map: ShardMap, info: ShardDescriptor, without: NodeId | None = None) -> Copies:
        """Count the shard's copies on the nodes that are up, apart from the node `without`."""
        return copies_of(info, lambda voter: voter.node != without and is_live(shard_map, voter), self.is_damaged)

    def newer_descriptors(self, shard_map: IndexedMap) -> list[ShardDescriptor]:
        """Return the map's descriptors that reports have overtaken, with the reported range, members and leader.

        Descriptors that the map has caught up with are forgotten.
        """
        self._follow(shard_map)
        for shard, replicas in list(self._unknown_shards.items()):
            reports = [report for _, report in self._stored(replicas)]
            if shard in shard_map.shards or not reports:
                del self._unknown_shards[shard]
            for report in reports:  # once a split is published, the earlier reports of its replicas count
                self._update_one(report, shard_map)
        newer: dict[ShardId, ShardDescriptor] = {}
        for shard, info in self._newer.items():
            current = shard_map.shards.get(shard)
            if current is None or current.state == ShardState.DROPPING:
                continue
            after = merge_report(current, info)
            if after != current:
                newer[shard] = after
        self._newer = newer
        return list(newer.values())

    def unknown_shards(self, shard_map: ShardMap) -> list[ShardDescriptor]:
        """Return the reported descriptors of shards that the map lacks."""
        unknown = [replicas for shard, replicas in self._unknown_shards.items() if shard not in shard_map.shards]
        return [report.info for replicas in unknown for _, report in self._stored(replicas)]

    def forget(self, node: NodeId) -> None:
        """Forget a node that left the cluster."""
        self.by_node.pop(node, None)

    def has_leftovers(
        self,
        shard_map: IndexedMap,
        next_shard: ShardId,
        being_created: Collection[ShardId],
        dropped: Collection[TableId] = (),
    ) -> bool:
        """Whether nodes report replicas that must be deleted: `orphans` or `removed_members`."""
        return any(self.orphans(shard_map, next_shard, being_created, dropped)) or any(self.removed_members(shard_map))

    def orphans(
        self,
        shard_map: IndexedMap,
        next_shard: ShardId,
        being_created: Collection[ShardId],
        dropped: Collection[TableId] = (),
    ) -> Iterator[tuple[NodeId, ShardReport]]:
        """Yield the replicas of dropped shards: their shard id was assigned, but is no longer in the map.

        Unassigned ids are skipped: this coordinator's state may be older than the report. So are shards that are being
        created by a split that the map does not show yet. A recovered map may lack shards from before the recovery:
        these are only yielded if their table is among the `dropped` ones, or if the map has their range in a later
        version.
        """
        for node, report in self.non_members(shard_map):
            shard = report.info.shard
            if not 0 < shard < next_shard or shard in shard_map.shards or shard in being_created:
                continue
            if not is_from_before_recovery(shard, next_shard) or _is_superseded(report.info, shard_map, dropped):
                yield node, report

    def removed_members(self, shard_map: IndexedMap) -> Iterator[tuple[Member, ShardDescriptor]]:
        """Yield the replicas on live nodes that are no longer members. Their leader has them deleted (rule 22).

        A majority of the members must have applied the removal first. A voter that has not applied it may still need
        the vote of the removed replica.
        """
        for node, report in self.non_members(shard_map):
            info, shard = shard_map.nodes.get(node), shard_map.shards.get(report.info.shard)
            if info is None or info.state != NodeState.UP:
                continue
            if shard is None or shard.state != ShardState.ACTIVE:
                continue
            if report.info.membership.version <= shard.membership.version and self._majority_applied(shard):
                yield Member(report.replica, node, info.incarnation), shard

    def non_members(self, shard_map: IndexedMap) -> list[tuple[NodeId, ShardReport]]:
        """Return the reported replicas that are no members by the map."""
        self._follow(shard_map)
        found = [pair for pair in self._stored(self._suspects) if pair[1].replica not in shard_map.members]
        self._suspects = {report.replica: node for node, report in found}
        return found

    def _follow(self, shard_map: IndexedMap) -> None:
        """Note the replicas and shards that have left the map since the last call."""
        changes = self._cursor.advance(shard_map)
        if changes is None:
            self.leading = {shard: last for shard, last in self.leading.items() if shard in shard_map.shards}
            for node, reports in self.by_node.items():
                self._suspects.update((replica, node) for replica in reports if replica not in shard_map.members)
            return
        for info in [before for _, before in changes if before is not None]:
            self._suspects.update((member.replica, member.node) for member in members_of(info))
            if info.shard not in shard_map.shards:
                self.leading.pop(info.shard, None)

    def _stored(self, replicas: Mapping[ReplicaId, NodeId]) -> list[tuple[NodeId, ShardReport]]:
        """Return the node and the report of each of these replicas. A replica without a report is left out."""
        reports = ((node, self.by_node.get(node, {}).get(replica)) for replica, node in replicas.items())
        return [(node, report) for node, report in reports if report is not None]

    def _majority_applied(self, shard: ShardDescriptor) -> bool:
        """Whether a majority of the shard's voters has reported the membership that the map shows."""
        reports = (self.by_node.get(voter.node, {}).get(voter.replica) for voter in shard.membership.voters)
        known = sum(
            report is not None and report.info.membership.version >= shard.membership.version for report in reports
        )
        return known >= majority(len(shard.membership.voters))

    def _record_leader_report(self, report: ShardReport) -> None:
        last = self.leading.get(report.info.shard)
        if report.is_leader and (last is None or report.info.term >= last.info.term):
            self.leading[report.info.shard] = report


def _is_superseded(info: ShardDescriptor, shard_map: ShardMap, dropped: Collection[TableId]) -> bool:
    """Whether a shard that the map lacks is obsolete: its table was dropped, or only newer shards own its keys."""
    if info.table not in shard_map.tables:
        return info.table in dropped
    shards = shard_map.shards_of(info.table)
    owners = [owner for owner in shards if have_common_keys(owner, info)]
    return bool(owners) and all(owner.range_version > info.range_version for owner in owners)


def has_unfinished_changes(state: CoordinatorState, reports: ReplicaReports) -> bool:
    """Whether the cluster has plans, drops, inactive shards or replicas to delete, or lacks its first table."""
    if state.closed_tables:
        return True
    if state.operators or state.splits or state.merges or state.map.inactive or state.counters.table == 1:
        return True
    created, dropped = shards_being_created(state.splits.values()), state.dropped_tables()
    return reports.has_leftovers(state.map, ShardId(state.counters.shard), created, dropped)
