"""Three nodes under a steady, noisy load of writes become twelve. The coordinator is real and has its default timers.

The nodes are those of `FakeCluster`, and a copy takes the time that its bytes need. This command prints how far the
load spreads, and what still changes afterwards:

    python -m tests.core.coordinator.growing_cluster [SEED ...]
"""

import sys
from bisect import bisect_left
from collections import Counter
from random import Random
from typing import NamedTuple

from tests.core.coordinator.fake_cluster import RANGE, FakeCluster, FakeNode, create
from zkv.core.formats import apps, tenants
from zkv.core.message import Message
from zkv.core.placement.range_balancer import FOLLOWER_COST
from zkv.core.protocol import messages as m
from zkv.core.raft.messages import Member
from zkv.core.shard.descriptor import ShardDescriptor, leader_of
from zkv.ids import NodeId

APPS = [b"app%02d" % number for number in range(48)]
# The partition of each of 1,000 tenants. No split separates equal keys.
TENANTS = sorted(apps.app_prefix(tenants.partition_of("shop", str(number)))[: apps.DIGITS] for number in range(1_000))
BYTES, WRITES = 60_000_000, 60_000  # of all apps or tenants together
IDLE_SHARD_BYTES = 200_000_000
COPIED_BYTES_PER_MS = 30_000
NOISE = 0.1  # the largest relative error of a reported rate
HOUR_S = 3_600


class Growth(NamedTuple):
    """The spreads at some time after the join, and the changes in the time after that.

    A spread is the load of all nodes divided by that of the busiest one, so 12 is ideal. `writes` counts all replicas
    alike. In `work`, a follower has FOLLOWER_COST of its leader's load.
    """

    writes: float
    work: float
    shards: int
    later_moves: int
    later_splits: int
    later_transfers: int


class GrowingCluster(FakeCluster):
    """A cluster with a range table of equally busy apps or tenants, and one of idle shards."""

    def __init__(self, idle_shards: int, seed: int, keys: list[bytes]) -> None:
        super().__init__("n1", "n2", "n3", seed=seed)
        self._keys = keys
        self._noise = Random(seed)
        self._copied_ms: dict[Member, int] = {}
        self._has_new_leader = False
        self.on_order = self._can_obey
        self.run_until(lambda: self.serves("default"))
        self.ask(m.DropTable(1, "default"))
        splits = tuple(split.encode() for split in apps.SPLITS) if keys is TENANTS else ()
        self.ask(create(2, "apps", partitioner=RANGE, splits=splits))
        if idle_shards:
            self.ask(create(3, "idle", partitioner=RANGE, splits=tuple(b"%03d" % n for n in range(1, idle_shards))))
        self.run_until(lambda: self.serves("apps"))

    def advance(self, seconds: int) -> None:
        """Run under load. While no shard changes, the nodes send only heartbeats and statistics, to save CPU time."""
        for _ in range(seconds // 2):
            self._report_stats()
            is_registered = all(node.registered for node in self.nodes.values())
            if self.state.operators or self.state.splits or self._has_new_leader or not is_registered:
                self._has_new_leader = False
                for _ in range(4):
                    self.turn(500)
            else:
                self._quiet_second()
                self._quiet_second()

    def _quiet_second(self) -> None:
        self.now_ms += 1_000
        self.coordinator.tick(self.now_ms)
        for node in self.nodes.values():
            node.number += 1
            self.coordinator.receive(node.source, m.NodeHeartbeat(NodeId(node.name), node.incarnation, node.number, ()))
        self._commit()
        self._deliver()

    def spread(self, follower_cost: float) -> float:
        loads: dict[NodeId, float] = dict.fromkeys(self.state.map.nodes, 0.0)
        for info in self.shards_of("apps"):
            for voter in info.membership.voters:
                loads[voter.node] += len(self._apps_of(info)) * (1 if voter.replica == info.leader else follower_cost)
        return round(sum(loads.values()) / max(loads.values()), 1)

    def busy_shards(self) -> int:
        return sum(bool(self._apps_of(info)) for info in self.shards_of("apps"))

    def _apps_of(self, info: ShardDescriptor) -> list[bytes]:
        keys = self._keys
        return keys[bisect_left(keys, info.start) : bisect_left(keys, info.end) if info.end else None]

    def _stats_of(self, info: ShardDescriptor) -> m.ShardStats:
        if self.state.map.tables[info.table].name != "apps":
            return m.ShardStats(info.shard, info.range_version, b"", IDLE_SHARD_BYTES, 0, writes=0)
        keys, key = self._apps_of(info), b""
        part = len(keys) / len(self._keys)
        rate = round(part * WRITES * self._noise.uniform(1 - NOISE, 1 + NOISE))
        if len(set(keys)) > 1:
            middle = len(keys) * self._noise.uniform(0.45, 0.55)
            key = min(set(keys) - {keys[0]}, key=lambda key: abs(bisect_left(keys, key) - middle))
        load = (rate, 100, key, rate, self._keys is TENANTS)
        return m.ShardStats(info.shard, info.range_version, b"", round(part * BYTES), *load)

    def _report_stats(self) -> None:
        led: dict[NodeId, list[m.ShardStats]] = {}
        for info in (*self.shards_of("apps"), *self.shards_of("idle")):
            if leader := leader_of(info):
                led.setdefault(leader, []).append(self._stats_of(info))
        for node, stats in led.items():
            self.coordinator.receive(self.nodes[node].source, m.ShardStatsReport(node, tuple(stats)))

    def _can_obey(self, _: FakeNode, order: Message) -> bool:
        """Whether the order takes effect. A learner is promoted only after its copy."""
        self._has_new_leader |= isinstance(order, m.TransferLeader)
        if not isinstance(order, m.ChangeMember) or order.action != "promote":
            return True
        size = self._stats_of(self.groups[order.shard].info).bytes
        return self.now_ms >= self._copied_ms.setdefault(order.member, self.now_ms + size // COPIED_BYTES_PER_MS)


def grow(*, idle_shards: int, after_s: int, later_s: int = HOUR_S, seed: int = 1, keys: list[bytes] = APPS) -> Growth:
    """Add nine nodes to three loaded ones, measure the spreads after `after_s`, and count the changes of `later_s`."""
    cluster = GrowingCluster(idle_shards, seed, keys)
    cluster.advance(300)
    for number in range(4, 13):
        cluster.join(f"n{number}")
    cluster.advance(after_s)
    writes, work, shards = cluster.spread(1), cluster.spread(FOLLOWER_COST), cluster.busy_shards()
    cluster.sent.clear()
    cluster.advance(later_s)
    orders = [order for _, order in cluster.sent]
    moved = {order.member for order in orders if isinstance(order, m.ChangeMember) and order.action == "learn"}
    kinds = Counter(map(type, orders))
    return Growth(writes, work, shards, len(moved), kinds[m.SplitShard], kinds[m.TransferLeader])


if __name__ == "__main__":
    for chosen in map(int, sys.argv[1:] or ["1"]):
        for idle, wait_s in ((0, 180), (40, HOUR_S)):
            growth = grow(idle_shards=idle, after_s=wait_s, seed=chosen)
            sys.stdout.write(f"seed {chosen}, {idle * IDLE_SHARD_BYTES / 1e9:g} GB idle, after {wait_s} s: {growth}\n")
