"""Fits a rebuilt shard map to the replicas that survive the loss of nodes."""

from collections.abc import Collection, Sequence

from msgspec import structs

from zkv.core.coordinator.nodes.registry import registered
from zkv.core.coordinator.recovery.rebuilt_map import is_complete, newest_descriptors, without_overlaps
from zkv.core.protocol.messages import Register, ShardReport
from zkv.core.shard.descriptor import ShardDescriptor, ShardState, have_common_keys
from zkv.core.shardmap.lost_disks import needs_recovery
from zkv.core.shardmap.messages import MapSnapshot, NodeAdminState, NodeState
from zkv.core.shardmap.shard_map import ShardMap
from zkv.ids import NodeId, TableId


class SurvivingReplicas:
    """The replicas on those `registers` whose data directories belong to the cluster by this map."""

    def __init__(self, known: MapSnapshot, registers: Sequence[Register]) -> None:
        members = {(one.node, one.incarnation) for one in known.nodes if one.admin_state != NodeAdminState.REMOVED}
        own = [one for one in registers if (one.node, one.incarnation) in members]
        self.nodes = {one.node for one in own}
        self._reports = {report.replica: report for one in own for report in one.reports}
        self._by_table: dict[TableId, list[ShardDescriptor]] = {}
        for info in newest_descriptors(own).values():
            self._by_table.setdefault(info.table, []).append(info)

    def voters_of(self, info: ShardDescriptor) -> dict[NodeId, ShardReport]:
        """Return the shard's surviving voters that have reached its range version."""
        found = self.all_voters_of(info)
        return {node: one for node, one in found.items() if one.info.range_version >= info.range_version}

    def all_voters_of(self, info: ShardDescriptor) -> dict[NodeId, ShardReport]:
        """Return the shard's surviving voters, also those that lack a split or a merge."""
        return {one.node: self._reports[one.replica] for one in info.membership.voters if one.replica in self._reports}

    def with_keys_of(self, info: ShardDescriptor) -> list[ShardDescriptor]:
        """Return the shards, as their surviving replicas know them, that have keys of this one."""
        return [other for other in self._by_table.get(info.table, ()) if have_common_keys(info, other)]


def without_nodes(known: MapSnapshot, registers: Sequence[Register], lost: Collection[NodeId]) -> MapSnapshot:
    """Return the map in which the data directories of the `lost` nodes can never return.

    A lost node is removed, unless an empty node has its name. A node that registers with its data is not lost.
    """
    surviving, shard_map = SurvivingReplicas(known, registers), ShardMap(known)
    empty = {one.node: one for one in registers if not one.cluster}
    for info in known.nodes:
        if info.node in surviving.nodes or info.node not in lost:
            continue
        if info.node in empty:
            shard_map.nodes[info.node] = registered(empty[info.node], info)
        else:
            shard_map.nodes[info.node] = structs.replace(info, state=NodeState.DOWN, admin_state=NodeAdminState.REMOVED)
    shards = [info for table in shard_map.tables for info in _surviving_shards(shard_map, table, surviving)]
    return structs.replace(shard_map.snapshot(), shards=tuple(sorted(shards, key=lambda info: info.shard)))


def _surviving_shards(shard_map: ShardMap, table: TableId, surviving: SurvivingReplicas) -> list[ShardDescriptor]:
    """Return the table's shards. Those without a majority become what their surviving replicas can continue.

    Such a shard is no longer in creation, because it would then be created again without its rows. A split, merge or
    move that no survivor has applied is taken back.
    """
    kept: list[ShardDescriptor] = []
    without_voter: list[ShardDescriptor] = []
    for info in shard_map.shards_of(table):
        active = structs.replace(info, state=ShardState.ACTIVE)
        if info.state == ShardState.DROPPING or not needs_recovery(shard_map, active):
            kept.append(info)
        elif surviving.voters_of(info):
            kept.append(active)
        else:
            without_voter.append(info)
    earlier = without_overlaps(other for info in without_voter for other in surviving.with_keys_of(info))
    earlier = [structs.replace(info, state=ShardState.ACTIVE) for info in earlier]
    gone = [info for info in without_voter if not surviving.with_keys_of(info)]
    shards = sorted(kept + earlier + gone, key=lambda info: info.start)
    return shards if is_complete(shards) else kept + without_voter
