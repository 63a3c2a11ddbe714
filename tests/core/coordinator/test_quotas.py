"""The coordinator stores quotas, and sums the sizes that leaders report."""

import pytest

from tests.core.coordinator.fake_cluster import RANGE, FakeCluster, create, serving_cluster
from tests.core.coordinator.lost_map import lose_map
from zkv.core.access.rules import CLUSTER
from zkv.core.coordinator.nodes.table_sizes import SLOWED_MS
from zkv.core.protocol import messages as m
from zkv.core.protocol.quotas import (
    CountingUseReport,
    KnownQuotas,
    Quota,
    SetQuota,
    ShardUse,
    TableUse,
    UseReport,
    WhenFull,
)
from zkv.core.protocol.required_rights import tables_of
from zkv.core.shardmap.creation_options import with_options
from zkv.wire import codec

pytestmark = pytest.mark.rule(53)

NONCE = with_options(9 << 20, replicas_grow=False, delimiter=b":")


def set_quota(cluster: FakeCluster, name: str, max_bytes: int | None, when_full: WhenFull | None = None):
    cluster.answers.clear()
    cluster.ask(SetQuota(7, (name,), max_bytes, when_full))
    cluster.run_until(lambda: bool(cluster.answers))
    return cluster.answers[0]


def with_table(name: str = "shop") -> FakeCluster:
    cluster = serving_cluster()
    cluster.ask(create(1, name, nonce=NONCE, partitioner=RANGE))
    cluster.run_until(lambda: cluster.serves(name))
    return cluster


def reply_to(cluster: FakeCluster, node: str, info, size: int) -> TableUse:
    uses = (ShardUse(info.shard, info.range_version, size, True),)
    reply = cluster.coordinator.table_sizes.record(node.encode(), UseReport(1, cluster.state.quotas.version, uses))
    return reply.tables[0]


def report(cluster: FakeCluster, node: str, info, size: int) -> int:
    """The sum in the reply."""
    return reply_to(cluster, node, info, size).size


@pytest.mark.parametrize("name", ["shop", "default"])
def test_a_quota_is_stored(name: str) -> None:
    cluster = with_table()
    assert isinstance(set_quota(cluster, name, None, WhenFull.EVICT), m.AdminOk)
    set_quota(cluster, name, 5_000)
    cluster.start_coordinator()
    assert cluster.state.quotas.tables == (Quota(name, 5_000, WhenFull.EVICT),)
    set_quota(cluster, name, 0, WhenFull.REFUSE)
    assert cluster.state.quotas.tables == ()


@pytest.mark.parametrize(("name", "is_kept"), [("shop", False), ("redis-3", True)])
def test_only_the_quota_of_a_redis_database_outlasts_its_table(name: str, is_kept: bool) -> None:
    cluster = with_table(name)
    set_quota(cluster, name, 5_000, WhenFull.EVICT)
    cluster.ask(m.DropTable(2, name))
    cluster.run_until(lambda: cluster.state.map.table(name) is None)
    cluster.ask(create(3, name, nonce=77))
    cluster.run_until(lambda: cluster.state.map.table(name) is not None)
    assert is_kept is bool(cluster.state.quotas.tables)


def test_a_node_of_another_cluster_gets_no_quotas_and_its_sizes_do_not_count() -> None:
    cluster = with_table()
    set_quota(cluster, "shop", 5_000, WhenFull.EVICT)
    info = cluster.shards_of("shop")[0]
    uses = (ShardUse(info.shard, info.range_version, 9_000, True),)
    cluster.answers.clear()
    for version in (0, cluster.state.quotas.version):
        cluster.ask(UseReport(1, version, uses))  # on a connection without a registration
    assert (cluster.answers, cluster.coordinator.table_sizes.quotas()[0][1]) == ([], 0)
    cluster.ask(UseReport(1, cluster.state.quotas.version, uses), cluster.nodes["n1"].source)
    assert cluster.coordinator.table_sizes.quotas()[0][1] == 9_000


def test_what_cannot_have_a_quota_is_refused() -> None:
    cluster = with_table("documents")
    assert set_quota(cluster, "absent", 5).error == "NoSuchTable"
    assert set_quota(cluster, "documents", 5, WhenFull.EVICT).error == "InvalidRequest"
    assert isinstance(set_quota(cluster, "documents", 5), m.AdminOk)
    assert [tables_of(SetQuota(1, names, 5, None)) for names in (("a",), ("a", "b"))] == [["a"], [CLUSTER]]


def test_the_first_quota_is_accepted_while_the_version_of_a_node_is_unknown() -> None:
    cluster = with_table()
    cluster.kill("n1")
    cluster.start_coordinator()
    assert isinstance(set_quota(cluster, "shop", 5), m.AdminOk)


def test_no_row_counts_twice_after_a_change_of_leader_or_a_split() -> None:
    cluster = with_table()
    set_quota(cluster, "shop", 5_000, WhenFull.EVICT)
    (whole,) = cluster.shards_of("shop")
    assert [report(cluster, node, whole, 4_000) for node in ("n1", "n2")] == [4_000, 4_000]
    cluster.ask(m.SplitTable(2, "shop", b"m:"))
    cluster.run_until(lambda: len(cluster.shards_of("shop")) == 2)
    left, right = cluster.shards_of("shop")
    assert report(cluster, "n1", right, 1_500) == 1_500
    assert report(cluster, "n2", whole, 4_000) == 1_500
    assert cluster.coordinator.table_sizes.quotas()[0][1] == 4_000
    assert report(cluster, "n1", left, 2_000) == cluster.coordinator.table_sizes.quotas()[0][1] == 3_500
    assert reply_to(cluster, "n1", right, 1_900).largest == left.shard
    assert reply_to(cluster, "n1", right, 2_100).largest == right.shard


@pytest.mark.parametrize("splits", [False, True])
@pytest.mark.parametrize(("when_full", "first"), [(WhenFull.REFUSE, 5_100), (WhenFull.EVICT, 4_000)])
def test_a_lower_bound_does_not_end_refusals(when_full: WhenFull, first: int, splits: bool) -> None:
    cluster = with_table()
    set_quota(cluster, "shop", 5_000, when_full)
    report(cluster, "n1", cluster.shards_of("shop")[0], 5_100)
    if splits:
        cluster.ask(m.SplitTable(2, "shop", b"m:"))
        cluster.run_until(lambda: len(cluster.shards_of("shop")) == 2)
        report(cluster, "n1", cluster.shards_of("shop")[1], 0)
    info = cluster.shards_of("shop")[0]
    for bound, expected in ((4_000, first), (6_000, 6_000)):
        uses = (ShardUse(info.shard, info.range_version, bound, True),)
        sent = codec.encode(CountingUseReport(1, cluster.state.quotas.version, uses, (info.shard,)))
        reply = cluster.coordinator.table_sizes.record(b"n2", codec.decode_to_coordinator(sent))
        assert reply.tables[0].size == expected
    assert report(cluster, "n2", info, 3_000) == 3_000


def test_a_recovered_map_has_the_newest_quotas_of_the_nodes() -> None:
    cluster, stored = with_table(), {}
    for node, when_full in (("n1", WhenFull.EVICT), ("n2", WhenFull.REFUSE)):
        set_quota(cluster, "shop", 1_000, when_full)
        stored[node] = cluster.state.quotas
    lose_map(cluster)
    answer_map = cluster.on_order

    def answer(node, message) -> bool:
        if isinstance(message, m.MapRequest) and node.name in stored:
            cluster.coordinator.receive(node.source, KnownQuotas(stored[node.name]))
        return answer_map(node, message)

    cluster.on_order = answer
    cluster.run_until(lambda: cluster.map.version > 0 and cluster.serves("shop"))
    assert cluster.state.quotas.tables == stored["n2"].tables
    assert cluster.state.quotas.version > stored["n2"].version


def test_shards_share_by_age_unless_one_has_none_or_writes_stay_slowed() -> None:
    cluster = with_table()
    set_quota(cluster, "shop", 5_000, WhenFull.EVICT)
    cluster.ask(m.SplitTable(2, "shop", b"m:"))
    cluster.run_until(lambda: len(cluster.shards_of("shop")) == 2)
    left, right = cluster.shards_of("shop")

    def with_age(info, size: int, age_ms: int):
        uses = (ShardUse(info.shard, info.range_version, size, True),)
        sent = CountingUseReport(1, cluster.state.quotas.version, uses, (), ((info.shard, age_ms),))
        reply = cluster.coordinator.table_sizes.record(b"n1", sent)
        return dict(reply.weights).get(info.table), reply.tables[0].largest

    report(cluster, "n2", right, 1_000)
    assert with_age(left, 5_000, 1) == (None, right.shard)
    assert with_age(right, 1_000, 1) == (6_000, left.shard)
    assert with_age(right, 1_000, 2) == (21_000, left.shard)
    assert with_age(left, 5_000, 1) == (21_000, right.shard)
    end_ms = cluster.now_ms + SLOWED_MS
    cluster.run_until(lambda: cluster.now_ms > end_ms)
    assert with_age(left, 5_000, 1)[0] is None
    with_age(left, 4_000, 1)
    assert with_age(left, 4_000, 1)[0] == 20_000
