"""Splits of range tables by load: hot shards are split while that distributes the load."""

from dataclasses import dataclass
from itertools import accumulate

import pytest

from tests.core.coordinator.fake_cluster import RANGE, FakeCluster, create, status_of
from tests.core.coordinator.range_tables import ranges
from zkv import limits
from zkv.core.coordinator.schedulers import splits
from zkv.core.coordinator.schedulers.merges import COLD_REQUESTS, PARTS, requests_together_max
from zkv.core.coordinator.schedulers.splits import HOT_SHARE
from zkv.core.protocol import messages as m
from zkv.core.protocol import settings
from zkv.core.protocol.settings import SetSettings
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.ids import NodeId
from zkv.limits import HOT_MS

SAYS_MS = 2_000
KEYS = 1_000


@dataclass
class KeyLoad:
    """Requests a second for each of KEYS keys, starting with b"000"."""

    rates: list[float]

    def of(self, info: ShardDescriptor) -> tuple[int, bytes]:
        """Return the request rate of the shard and its split key, as its leader measures them."""
        inside = [(b"%03d" % n, rate) for n, rate in enumerate(self.rates) if info.owns(b"%03d" % n)]
        total = sum(rate for _, rate in inside)
        before = accumulate((rate for _, rate in inside), initial=0.0)
        off, key = min((abs(passed / total - 0.5), key) for (key, _), passed in zip(inside, before, strict=False))
        return round(total), key if off <= 0.25 else b""


class LoadedCluster(FakeCluster):
    """A cluster with a range table of one shard. Leaders report their request rates every two seconds."""

    def __init__(self, asked: KeyLoad, *names: str) -> None:
        super().__init__(*(names or ("n1", "n2", "n3")))
        self.asked = asked
        self.is_silent = False
        self.run_until(lambda: self.serves("default"))
        self.ask(create(1, "ordered", partitioner=RANGE, replicas=min(3, len(self.nodes))))
        self.run_until(lambda: self.serves("ordered"))

    def turn(self, ms: int = 100) -> None:
        super().turn(ms)
        if self.now_ms % SAYS_MS == 0 and not self.is_silent:
            for info in self.shards_of("ordered"):
                self._say(info)

    def _say(self, info: ShardDescriptor) -> None:
        group = self.groups.get(info.shard)
        leader = group.info.leader_member() if group is not None else None
        if group is not None and leader is not None:
            requests, key = self.asked.of(group.info)
            stats = m.ShardStats(info.shard, group.info.range_version, b"", 100, requests, 100, key)
            self.coordinator.receive(self.nodes[leader.node].source, m.ShardStatsReport(NodeId(leader.node), (stats,)))

    def advance(self, ms: int) -> None:
        """Advance the time in large steps."""
        for _ in range(ms // 100):
            self.turn()

    def highest_share(self) -> float:
        """Return the highest rate of a shard, as a share of the average rate of a node."""
        asked = [self.asked.of(info)[0] for info in self.shards_of("ordered")]
        return max(asked) / (sum(asked) / len(self.nodes))


def hot_spot() -> KeyLoad:
    """Nine of ten requests go to one key in a hundred."""
    return KeyLoad([900.0 if 500 <= number < 510 else 1.0 for number in range(KEYS)])


@pytest.mark.slow
def test_hot_spot_is_split_until_load_is_distributed() -> None:
    cluster = LoadedCluster(hot_spot())
    cluster.advance(12 * HOT_MS)
    assert cluster.highest_share() <= HOT_SHARE
    assert len(ranges(cluster)) <= 12
    assert sum(b"500" <= start <= b"510" for start, _ in ranges(cluster)) >= 4, "the split point is inside the hot spot"
    settled = ranges(cluster)
    cluster.advance(10 * HOT_MS)
    assert ranges(cluster) == settled
    plans = [plan for command in cluster.commands for plan in command.splits]
    assert "requests a second, too much of the load of one node" in plans[0].why


@pytest.mark.promise("balance")
def test_short_burst_causes_no_split() -> None:
    cluster = LoadedCluster(hot_spot())
    quiet = KeyLoad([0.1] * KEYS)
    for _ in range(5):
        cluster.asked = hot_spot()
        cluster.advance(HOT_MS - SAYS_MS)
        cluster.asked = quiet
        cluster.advance(SAYS_MS)
    assert len(ranges(cluster)) == 1


@pytest.mark.parametrize(
    "asked",
    [
        KeyLoad([5_000.0 if number == 500 else 1.0 for number in range(KEYS)]),
        KeyLoad([(limits.SPLIT_REQUESTS - 100) / KEYS] * KEYS),
    ],
    ids=["one key", "not much"],
)
def test_low_or_indivisible_load_causes_no_split(asked: KeyLoad) -> None:
    cluster = LoadedCluster(asked)
    cluster.advance(3 * HOT_MS)
    assert len(ranges(cluster)) == 1


@pytest.mark.slow
def test_split_rate_is_stored_and_can_be_disabled() -> None:
    cluster = LoadedCluster(hot_spot())
    cluster.ask(SetSettings(8, {"split_requests": 0}))
    assert isinstance(cluster.answer_to(8), m.AdminOk)
    cluster.start_coordinator()
    cluster.advance(3 * HOT_MS)
    assert len(ranges(cluster)) == 1
    assert cluster.state.setting(settings.SPLIT_BYTES) == limits.SPLIT_BYTES, "the other threshold is unchanged"
    cluster.ask(SetSettings(9, {"split_requests": 100_000}))
    cluster.advance(3 * HOT_MS)
    assert len(ranges(cluster)) == 1
    cluster.ask(SetSettings(10, {"split_requests": 1}))
    cluster.ask(SetSettings(11, {"balance": 0}))
    cluster.advance(3 * HOT_MS)
    assert len(ranges(cluster)) == 1, "without balancing, leaders do not follow the requests"
    cluster.ask(SetSettings(12, {"balance": 1}))
    cluster.advance(3 * HOT_MS)
    assert len(ranges(cluster)) > 1


def test_report_from_before_split_is_ignored_for_half() -> None:
    cluster = LoadedCluster(hot_spot())
    cluster.run_until(lambda: len(ranges(cluster)) == 2, 3 * HOT_MS)
    began_ms = cluster.now_ms
    cluster.run_until(lambda: len(ranges(cluster)) > 2, 3 * HOT_MS)
    assert cluster.now_ms - began_ms >= HOT_MS, "each half must be hot for the full time"


def test_halves_without_reports_keep_old_threshold() -> None:
    cluster = LoadedCluster(hot_spot())
    cluster.advance(2 * SAYS_MS)
    (whole,) = cluster.shards_of("ordered")
    leader = whole.leader_member()
    assert leader is not None
    before = cluster.coordinator.split_scheduler.statistics(cluster.state)["hot_above"]
    unknown = m.ShardStatsReport(NodeId(leader.node), (m.ShardStats(whole.shard, 2, b"", -1, -1),))
    cluster.coordinator.receive(cluster.nodes[leader.node].source, unknown)
    assert (
        cluster.coordinator.split_scheduler.statistics(cluster.state)["hot_above"]
        == before
        == pytest.approx(9_990 / 3 * HOT_SHARE)
    )


def test_new_leader_waits_full_hot_time() -> None:
    cluster = LoadedCluster(hot_spot())
    cluster.advance(HOT_MS - SAYS_MS)
    cluster.coordinator.stop_leading()
    cluster.coordinator.start_leading()
    cluster.advance(HOT_MS - SAYS_MS)
    assert len(ranges(cluster)) == 1


def test_missing_reports_do_not_count_as_hot() -> None:
    """Other leaders continue to report, and the coordinator has other plans to make."""
    cluster = LoadedCluster(hot_spot())
    cluster.advance(2 * SAYS_MS)
    cluster.is_silent = True
    (info,) = cluster.shards_of("default")[:1]
    for _ in range(2 * HOT_MS // SAYS_MS):
        stats = m.ShardStats(info.shard, info.range_version, b"", -1, 1)
        cluster.coordinator.receive(cluster.nodes["n1"].source, m.ShardStatsReport(NodeId("n1"), (stats,)))
        cluster.advance(SAYS_MS)
    cluster.ask(create(2, "another", nonce=10, partitioner=RANGE))
    cluster.advance(SAYS_MS)
    assert len(ranges(cluster)) == 1
    cluster.is_silent = False
    cluster.run_until(lambda: len(ranges(cluster)) > 1, 2 * SAYS_MS)


def test_old_leader_report_does_not_restart_hot_time() -> None:
    cluster = LoadedCluster(hot_spot())
    cluster.run_until(lambda: len(ranges(cluster)) == 2, 3 * HOT_MS)
    left = cluster.shards_of("ordered")[0]
    cluster.advance(HOT_MS // 2)
    old = m.ShardStats(left.shard, left.range_version - 1, b"", 100, 9_000, 100, b"1")
    cluster.coordinator.receive(cluster.nodes["n1"].source, m.ShardStatsReport(NodeId("n1"), (old,)))
    cluster.run_until(lambda: len(ranges(cluster)) > 2, HOT_MS // 2 + 3 * SAYS_MS)
    assert len(cluster.state.splits) + len(ranges(cluster)) >= 4, "both halves at the same time"


def test_single_node_splits_nothing_by_load() -> None:
    cluster = LoadedCluster(hot_spot(), "n1")
    cluster.advance(3 * HOT_MS)
    assert len(ranges(cluster)) == 1


@pytest.mark.slow
def test_load_splits_stop_at_their_shard_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(splits, "HOT_SHARDS_MAX", 3)
    cluster = LoadedCluster(hot_spot())
    cluster.advance(10 * HOT_MS)
    assert len(ranges(cluster)) == 3


def test_status_shows_threshold_and_indivisible_shards() -> None:
    one_key = LoadedCluster(KeyLoad([5_000.0 if number == 500 else 0.1 for number in range(KEYS)]))
    one_key.advance(2 * SAYS_MS)
    (info,) = one_key.shards_of("ordered")
    stats = status_of(one_key)
    assert (stats["hot_above"], stats["hot_keys"]) == (pytest.approx(HOT_SHARE * 5_100 / 3), [info.shard])


@pytest.mark.parametrize("bound", [1, 30, limits.SPLIT_REQUESTS, 1_000_000])
def test_merge_rate_is_far_below_split_rate(bound: int) -> None:
    assert requests_together_max(bound) <= bound / PARTS
    assert requests_together_max(0) == requests_together_max(1_000_000) == COLD_REQUESTS


@pytest.mark.slow
def test_shard_split_by_load_is_not_merged_under_load() -> None:
    cluster = LoadedCluster(hot_spot())
    cluster.ask(SetSettings(9, {"cold_ms": 0}))
    cluster.advance(12 * HOT_MS)
    assert len(ranges(cluster)) > 4
    assert not any(command.merges for command in cluster.commands)


@pytest.mark.slow
def test_even_load_is_split_for_available_nodes() -> None:
    cluster = LoadedCluster(KeyLoad([100.0 * limits.SPLIT_REQUESTS / KEYS] * KEYS))
    cluster.advance(12 * HOT_MS)
    assert len(ranges(cluster)) == 8, "an eighth of the load of three nodes is less than half of one node's"


def test_large_shards_in_moves_do_not_block_others() -> None:
    cluster = LoadedCluster(hot_spot(), "n1", "n2", "n3", "n4")
    cluster.is_silent = True
    cluster.ask(create(2, "large", partitioner=RANGE, splits=tuple(b"%d" % number for number in range(1, 8))))
    cluster.run_until(lambda: cluster.serves("large"))
    cluster.on_order = lambda node, order: not isinstance(order, m.ChangeMember) or order.action != "promote"
    cluster.ask(SetSettings(3, {"moves_per_node": limits.MOVES_PER_NODE_MAX}))
    cluster.ask(m.ChangeNode(4, NodeId("n1"), "drain"))
    cluster.run(5_000)
    moving = [info for info in cluster.shards_of("large") if info.membership.learners]
    resting = [info for info in cluster.shards_of("large") if not info.membership.learners]
    assert len(moving) >= splits.CONCURRENT_SPLITS_MAX
    for info in (*moving, *resting):
        size = limits.SPLIT_BYTES + (2 if info in moving else 1)
        stats = m.ShardStats(info.shard, info.range_version, info.start + b"5", size)
        cluster.coordinator.receive(cluster.nodes["n2"].source, m.ShardStatsReport(NodeId("n2"), (stats,)))
    cluster.run(1_000)
    assert {plan.shard for command in cluster.commands for plan in command.splits} == {info.shard for info in resting}
