"""A range table with enough data, such as a Redis database, spreads over the nodes that join."""

from collections import Counter

import pytest

from tests.core.coordinator.fake_cluster import RANGE, FakeCluster, create
from zkv import limits
from zkv.core.client import admin
from zkv.core.coordinator.schedulers.merges import CHECK_MS
from zkv.core.coordinator.state.state import CoordinatorState
from zkv.core.protocol import messages as m
from zkv.core.protocol.settings import SetSettings
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.ids import NodeId

KEYS = 1_024


class FilledCluster(FakeCluster):
    """Three nodes and the range table t. Its `bytes` are even over KEYS keys. Idle shards merge without a wait."""

    def __init__(self, size: int) -> None:
        super().__init__("n1", "n2", "n3")
        self.bytes = size
        self.run_until(lambda: self.serves("default"))
        self.ask(m.DropTable(1, "default"))
        self.ask(create(2, "t", partitioner=RANGE))
        self.ask(SetSettings(3, {"cold_ms": 0}))
        self.run_until(lambda: self.serves("t") and len(self.map.tables) == 1)

    def advance(self, ms: int) -> None:
        for _ in range(ms // 1_000):
            self.turn(500)
            self.turn(500)
            for info in self.shards_of("t"):
                self._report_stats(self.groups[info.shard].info)

    def _report_stats(self, info: ShardDescriptor) -> None:
        leader, first, end = info.leader_member(), int(info.start or 0), int(info.end or KEYS)
        if leader is not None:
            middle, size = b"%04d" % ((first + end) // 2), self.bytes * (end - first) // KEYS
            stats = m.ShardStats(info.shard, info.range_version, middle, size, 0)
            self.coordinator.receive(self.nodes[leader.node].source, m.ShardStatsReport(NodeId(leader.node), (stats,)))

    def grow(self) -> None:
        for name in ("n4", "n5", "n6"):
            self.join(name)


def test_table_below_the_split_size_spreads_and_merges_only_when_it_is_nearly_empty() -> None:
    cluster = FilledCluster(limits.EARLY_SPLIT_BYTES * 3 // 4)
    cluster.advance(5_000)
    assert len(cluster.shards_of("t")) == 1, "each of three nodes has all rows anyway"
    cluster.grow()
    cluster.advance(70_000)
    held = Counter(voter.node for info in cluster.shards_of("t") for voter in info.membership.voters)
    assert (len(cluster.shards_of("t")), len(held)) == (8, 6)
    assert min(held.values()) >= 2, "each shard has moved once, and now waits for the end of its cool-down"
    assert not any(command.merges for command in cluster.commands)
    cluster.bytes = 1_000
    cluster.advance(3 * CHECK_MS)
    assert len(cluster.shards_of("t")) < 8


def test_splits_for_nodes_end_at_two_shards_for_each() -> None:
    cluster = FilledCluster(3 * limits.EARLY_SPLIT_BYTES)
    cluster.grow()
    cluster.advance(20_000)
    assert len(cluster.shards_of("t")) == 12


def test_small_table_keeps_its_one_shard() -> None:
    cluster = FilledCluster(limits.EARLY_SPLIT_BYTES // 8)
    cluster.grow()
    cluster.advance(10_000)
    assert len(cluster.shards_of("t")) == 1


@pytest.mark.parametrize(
    ("mib", "setting_mib", "shards"), [(200, 0, 4), (16_000, 0, 24), (200, 512, 1), (900, 64, 16), (200, 1_024, 1)]
)
def test_shards_grow_with_their_table_unless_a_size_is_set(mib: int, setting_mib: int, shards: int) -> None:
    cluster = FilledCluster(mib << 20)
    if setting_mib:
        cluster.ask(SetSettings(4, {"split_bytes": setting_mib << 20}))
    cluster.advance(30_000)
    assert len(cluster.shards_of("t")) == shards


def test_stored_size_applies_even_if_it_equals_the_default() -> None:
    cluster = FilledCluster(200 << 20)
    cluster.ask(SetSettings(4, {"split_bytes": 2 * limits.SPLIT_BYTES}))
    cluster.ask(SetSettings(5, {"split_bytes": limits.SPLIT_BYTES}))
    cluster.advance(10_000)
    assert len(cluster.shards_of("t")) == 1
    assert CoordinatorState.load(cluster.rows).early_size == limits.SPLIT_BYTES


@pytest.mark.parametrize(
    ("key", "mib", "shards"),
    [
        (b"1234", 200, 2),
        (b"1234000000000000a/", 200, 2),
        (b"1234000000000000/", 200, 1),
        (b"1234.shop.r.page/", 200, 1),
        (b"1234.shop.r.page/", 1_100, 2),
    ],
)
def test_only_the_full_split_size_divides_an_app(key: bytes, mib: int, shards: int) -> None:
    assert shards_after_report("documents", key, mib) == shards


@pytest.mark.parametrize(("mib", "shards"), [(200, 1), (1_100, 2)])
def test_only_the_full_split_size_divides_a_redis_database(mib: int, shards: int) -> None:
    assert shards_after_report("redis-0", b"2000/", mib) == shards


def shards_after_report(table: str, key: bytes, mib: int) -> int:
    cluster = FakeCluster("n1", "n2", "n3")
    cluster.run_until(lambda: cluster.serves("default"))
    command = admin.create_table(table, 1, partitioner="range", delimiter="/").command
    assert isinstance(command, m.CreateTable)
    cluster.ask(command)
    cluster.run_until(lambda: cluster.serves(table))
    [info] = cluster.shards_of(table)
    leader = info.leader_member()
    assert leader is not None
    report = m.ShardStatsReport(leader.node, (m.ShardStats(info.shard, info.range_version, key, mib << 20, 0),))
    cluster.coordinator.receive(cluster.nodes[leader.node].source, report)
    for _ in range(10):
        cluster.turn(500)
    return len(cluster.shards_of(table))
