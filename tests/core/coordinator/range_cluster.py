"""A cluster whose leaders report the size and load of the shards of a range table."""

from collections import Counter

from tests.core.coordinator.fake_cluster import RANGE, FakeCluster, create
from zkv.core.coordinator.schedulers.range_balance import EVERY_MS
from zkv.core.coordinator.state.replace_plan import ReplacePlan
from zkv.core.protocol import messages as m
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.ids import NodeId, ShardId

MIB = 1024 * 1024
SPLITS = tuple(b"%c" % letter for letter in range(ord("b"), ord("j")))  # nine shards


class RangeCluster(FakeCluster):
    """A cluster with a range table. Leaders report size and request rate of their shards every two seconds."""

    def __init__(self, *names: str) -> None:
        super().__init__(*names)
        self.bytes: dict[ShardId, int] = {}
        self.requests: dict[ShardId, int] = {}
        self.size, self.asked = 40 * MIB, 100
        self.plans: list[ReplacePlan] = []
        self._seen: set[int] = set()
        self.run_until(lambda: self.serves("default"))
        self.ask(create(1, "ordered", partitioner=RANGE, splits=SPLITS))
        self.run_until(lambda: self.serves("ordered"))

    def turn(self, ms: int = 50) -> None:
        super().turn(ms)
        if self.now_ms % 2_000 == 0:
            for info in self.state.map.shards.values():
                self._say(info)
        for number, plan in self.state.operators.items():
            if number not in self._seen and self.is_range_shard(plan.shard):
                self._seen.add(number)
                self.plans.append(plan)

    def is_range_shard(self, shard: ShardId) -> bool:
        return any(info.shard == shard for info in self.shards_of("ordered"))

    def replica_counts(self) -> Counter[str]:
        """Return the number of replicas of the range table by node."""
        return Counter(voter.node for info in self.shards_of("ordered") for voter in info.membership.voters)

    def leader_counts(self) -> Counter[str]:
        return Counter(
            leader.node for info in self.shards_of("ordered") if (leader := info.leader_member()) is not None
        )

    def _say(self, info: ShardDescriptor) -> None:
        leader = self.groups[info.shard].info.leader_member() if info.shard in self.groups else None
        node = self.nodes.get(leader.node) if leader is not None else None
        if node is None or not node.alive or not self.is_range_shard(info.shard):
            return
        size, asked = self.bytes.get(info.shard, self.size), self.requests.get(info.shard, self.asked)
        stats = m.ShardStats(info.shard, info.range_version, b"", size, asked)
        self.coordinator.receive(node.source, m.ShardStatsReport(NodeId(node.name), (stats,)))


def with_new_node() -> RangeCluster:
    """Return a cluster where three nodes hold all replicas, and a fourth has just joined."""
    cluster = RangeCluster("n1", "n2", "n3")
    cluster.run(EVERY_MS)
    cluster.join("n4")
    return cluster
