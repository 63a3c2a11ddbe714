"""Automatic merges of small and idle neighbours in range tables."""

import pytest

from tests.core.coordinator.fake_cluster import RANGE, FakeCluster, create
from zkv import limits
from zkv.core.coordinator.schedulers.merges import CHECK_MS, COLD_REQUESTS, PARTS, bytes_together_max
from zkv.core.coordinator.schedulers.replicas import EXCLUDE_MS
from zkv.core.protocol import messages as m
from zkv.core.protocol.settings import SetSettings
from zkv.ids import NodeId

SMALL = 1_000
COLD_FOR_MS = 30_000  # instead of an hour


class IdleCluster(FakeCluster):
    """A cluster with a range table that was created with a split at g, and later split at m and t.

    Leaders report sizes and rates.
    """

    def __init__(self) -> None:
        super().__init__("n1", "n2", "n3")
        self.bytes: dict[bytes, int] = {}  # by the start key of the shard
        self.requests: dict[bytes, int] = {}
        self.run_until(lambda: self.serves("default"))
        self.ask(create(1, "ordered", partitioner=RANGE, splits=(b"g",)))
        self.run_until(lambda: self.serves("ordered"))
        for number, at in enumerate((b"m", b"t"), 2):
            self.ask(m.SplitTable(number, "ordered", at))
            self.run_until(lambda: self.serves("ordered") and not self.state.splits)
        self.ask(SetSettings(9, {"cold_ms": COLD_FOR_MS}))

    def turn(self, ms: int = 500) -> None:
        super().turn(ms)
        for info in self.shards_of("ordered"):
            leader = self.groups[info.shard].info.leader_member()
            if self.now_ms % 2_000 == 0 and leader is not None:
                size, asked = self.bytes.get(info.start, SMALL), self.requests.get(info.start, 0)
                stats = m.ShardStats(info.shard, info.range_version, b"", size, asked)
                self.coordinator.receive(
                    self.nodes[leader.node].source, m.ShardStatsReport(NodeId(leader.node), (stats,))
                )

    @property
    def starts(self) -> list[bytes]:
        return [info.start for info in self.shards_of("ordered")]

    def advance(self, ms: int) -> None:
        for _ in range(ms // 500):
            self.turn()


@pytest.mark.promise("balance")
def test_idle_neighbours_merge_except_at_requested_splits() -> None:
    cluster = IdleCluster()
    assert cluster.starts == [b"", b"g", b"m", b"t"]
    cluster.advance(COLD_FOR_MS - CHECK_MS)
    assert cluster.starts == [b"", b"g", b"m", b"t"], "not before the shards have been idle for long enough"
    cluster.advance(5 * COLD_FOR_MS)
    assert cluster.starts == [b"", b"g"]
    plans = [plan for command in cluster.commands for plan in command.merges]
    assert {plan.why for plan in plans} == {"both shards are small and idle"}


def test_cancelled_merge_excludes_shards_for_a_while() -> None:
    cluster = IdleCluster()
    cluster.on_order = lambda node, order: not isinstance(order, m.MergeShard) or order.abort
    cluster.run_until(lambda: bool(cluster.state.merges), 5 * COLD_FOR_MS)
    [plan] = cluster.state.merges.values()
    cluster.ask(m.CancelOperator(10, plan.id))
    cluster.run_until(lambda: not cluster.state.merges)
    cluster.advance(EXCLUDE_MS - COLD_FOR_MS // 2)
    assert not any(other.merge.source == plan.merge.source for other in cluster.state.merges.values())
    cluster.run_until(
        lambda: plan.merge.source in {other.merge.source for other in cluster.state.merges.values()}, 200_000
    )


@pytest.mark.parametrize(
    ("key", "size", "asked"),
    [
        (b"m", bytes_together_max(limits.MERGE_BYTES, limits.SPLIT_BYTES), 0),
        (b"m", SMALL, COLD_REQUESTS),
        (b"m", -1, 0),
    ],
    ids=["large", "busy", "not counted"],
)
def test_large_busy_or_unknown_neighbours_stay(key: bytes, size: int, asked: int) -> None:
    cluster = IdleCluster()
    cluster.bytes[key], cluster.requests[key] = size, asked
    cluster.advance(5 * COLD_FOR_MS)
    assert cluster.starts == [b"", b"g", b"m", b"t"]


def test_request_burst_restarts_cold_time() -> None:
    cluster = IdleCluster()
    for _ in range(4):
        cluster.requests = {}
        cluster.advance(COLD_FOR_MS - 2 * CHECK_MS)
        cluster.requests = dict.fromkeys(cluster.starts, COLD_REQUESTS)
        cluster.advance(2 * CHECK_MS)
    assert cluster.starts == [b"", b"g", b"m", b"t"]


def test_automatic_merges_can_be_disabled() -> None:
    cluster = IdleCluster()
    cluster.ask(SetSettings(20, {"merge_bytes": 0}))
    assert cluster.answer_to(20) == m.AdminOk(20, cluster.state.map.version)
    cluster.advance(3 * COLD_FOR_MS)
    assert cluster.starts == [b"", b"g", b"m", b"t"]
    cluster.ask(m.MergeTable(21, "ordered", b"t"))
    cluster.run_until(lambda: cluster.starts == [b"", b"g", b"m"])
    (plan,) = [plan for command in cluster.commands for plan in command.merges]
    assert plan.merge.bytes_max == limits.MERGE_BYTES


def test_new_leader_waits_full_cold_time() -> None:
    cluster = IdleCluster()
    cluster.advance(COLD_FOR_MS - CHECK_MS)
    cluster.coordinator.stop_leading()
    cluster.coordinator.start_leading()
    cluster.advance(CHECK_MS + 2_000)
    assert cluster.starts == [b"", b"g", b"m", b"t"]


def test_merge_thresholds_are_far_below_split_thresholds() -> None:
    """A newly split shard is larger than twice the size limit of automatic merges, and it must be idle as well."""
    for split in (limits.SPLIT_BYTES_MIN, limits.SPLIT_BYTES):
        assert bytes_together_max(limits.MERGE_BYTES, split) <= split // PARTS < split // 2
    assert bytes_together_max(limits.MERGE_BYTES, 0) == limits.MERGE_BYTES
    assert bytes_together_max(0, limits.SPLIT_BYTES) == 0
    assert limits.COLD_MS >= 3_600_000
