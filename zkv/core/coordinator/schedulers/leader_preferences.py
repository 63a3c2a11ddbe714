"""Says which voters of a shard should not lead it. All schedulers obey this, so none undoes the work of another."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from zkv.core.coordinator.schedulers.leader_gathering import NO_NODES, Homes, barred_leaders
from zkv.core.coordinator.state.state import CoordinatorState
from zkv.core.raft.messages import Member
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.ids import NodeId, TableId


@dataclass(frozen=True)
class LeaderPreferences:
    """The nodes that leaders avoid, the strongest reason first. A reason that would leave no voter does not apply.

    A table's zone counts more than slow links, because the links of a distant zone are always slow.
    """

    slow_disks: frozenset[NodeId] = NO_NODES
    outside_zone: Mapping[TableId, frozenset[NodeId]] = field(default_factory=dict)
    slow_links: frozenset[NodeId] = NO_NODES
    homes: Homes = field(default_factory=dict)

    @property
    def is_empty(self) -> bool:
        """Whether every voter may lead."""
        return not (self.slow_disks or self.outside_zone or self.slow_links or self.homes)

    def barred(self, table: TableId, voters: Sequence[NodeId]) -> frozenset[NodeId]:
        """Return the nodes that should not lead a shard of the table with these voters."""
        barred = NO_NODES
        if self.is_empty:
            return barred
        for avoided in (self.slow_disks, self.outside_zone.get(table, NO_NODES), self.slow_links):
            if left := [voter for voter in voters if voter not in avoided]:
                voters, barred = left, barred | avoided
        return barred | barred_leaders(self.homes, voters)

    def allowed(self, info: ShardDescriptor) -> list[Member]:
        """Return the voters that may lead the shard. There is at least one."""
        barred = self.barred(info.table, [voter.node for voter in info.membership.voters])
        return [voter for voter in info.membership.voters if voter.node not in barred]


def nodes_outside_zones(state: CoordinatorState) -> dict[TableId, frozenset[NodeId]]:
    """Return the nodes of other zones for each table that prefers a zone."""
    zones, nodes = state.leader_zones or {}, state.map.nodes.values()
    outside = {zone: frozenset([one.node for one in nodes if one.zone != zone]) for zone in set(zones.values())}
    return {info.table: outside[zone] for name, zone in zones.items() if (info := state.map.table(name)) is not None}
