"""Range tables with a delimiter: no split falls inside a key group."""

import random

import msgspec
import pytest

from tests.core.coordinator.fake_cluster import HASH, RANGE, FakeCluster, create, serving_cluster, status_of
from zkv import limits
from zkv.core.protocol import messages as m
from zkv.core.shard.commands import EFFECT_NONE
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shardmap.creation_options import with_options
from zkv.core.shardmap.key_groups import group_start
from zkv.core.shardmap.shard_map import ShardMap
from zkv.ids import NodeId
from zkv.monitoring.cluster_state import ClusterState
from zkv.monitoring.explanations import Explanations
from zkv.monitoring.process_status import CoordinatorStatus

NONCE = with_options(9 << 20, replicas_grow=False, delimiter=b"/")


def with_shop() -> FakeCluster:
    """Return a cluster with a range table of one shard and the delimiter b"/"."""
    cluster = serving_cluster()
    cluster.ask(create(1, "shop", nonce=NONCE, partitioner=RANGE))
    cluster.run_until(lambda: cluster.serves("shop"))
    return cluster


def starts(cluster: FakeCluster) -> list[bytes]:
    return [info.start for info in cluster.shards_of("shop")]


def report_sizes(cluster: FakeCluster, keys: list[bytes]) -> None:
    """Each leader reports a large shard whose middle is the middle one of its keys."""
    for info in cluster.shards_of("shop"):
        inside = [key for key in keys if info.owns(key)]
        if inside:
            report_size(cluster, info, inside[len(inside) // 2])


def report_size(cluster: FakeCluster, info: ShardDescriptor, middle: bytes) -> None:
    """The leader reports a shard above the size limit, with this split key."""
    leader = info.leader_member()
    if leader is not None:
        size = m.ShardStats(info.shard, info.range_version, middle, limits.SPLIT_BYTES + 1)
        report = m.ShardStatsReport(NodeId(leader.node), (size,))
        cluster.coordinator.receive(cluster.nodes[leader.node].source, report)
        cluster.run(1_000)


def split_reply(cluster: FakeCluster, at: bytes) -> m.AdminError:
    cluster.ask(m.SplitTable(5, "shop", at))
    reply = cluster.answer_to(5)
    assert isinstance(reply, m.AdminError)
    return reply


@pytest.mark.promise("balance")
def test_automatic_splits_never_fall_inside_group() -> None:
    cluster, rng = with_shop(), random.Random(1)
    keys = sorted(b"user%d/%04d" % (rng.randrange(6), rng.randrange(10_000)) for _ in range(1_000))
    for _ in range(12):
        report_sizes(cluster, keys)
    assert {b"user%d/" % number for number in range(6)} <= set(starts(cluster))
    assert all(group_start(start, b"/") == start for start in starts(cluster))


def test_large_group_is_isolated_by_reports_without_groups() -> None:
    cluster = with_shop()
    keys = [b"user7/%04d" % number for number in range(1_000)]
    for _ in range(10):
        report_sizes(cluster, keys)
    assert starts(cluster) == [b"", b"user7/", b"user70"]


def test_shard_with_one_group_is_listed_and_not_split() -> None:
    cluster = with_shop()
    (info,) = cluster.shards_of("shop")
    report_size(cluster, info, b"")
    assert starts(cluster) == [b""]
    assert status_of(cluster)["one_group"] == [info.shard]
    state = ClusterState(ShardMap(cluster.map), {}, [], [], msgspec.convert(status_of(cluster), CoordinatorStatus))
    assert [row["one_group"] for row in state.shard_rows("shop")] == [True]
    assert "this shard has a single group, so it is not split" in "\n".join(Explanations(state).shard(info.shard))


def test_requested_split_inside_group_is_refused() -> None:
    reply = split_reply(with_shop(), b"user7/cart")
    assert (reply.error, reply.effect) == ("NotPossible", EFFECT_NONE)
    assert reply.what == (
        "all keys with the prefix 'user7/' stay in one shard, because table shop has the delimiter '/': "
        "split at 'user7/' instead"
    )


def test_requested_split_at_group_start_succeeds() -> None:
    cluster = with_shop()
    cluster.ask(m.SplitTable(4, "shop", b"user7/"))
    cluster.run_until(lambda: starts(cluster) == [b"", b"user7/"] and not cluster.state.splits)
    assert split_reply(cluster, b"user7/cart").what.endswith("split at 'user70' instead")


@pytest.mark.parametrize(
    ("request_", "reason"),
    [
        (create(2, "t", nonce=NONCE, partitioner=RANGE, splits=(b"a/b",)), "use 'a/' instead"),
        (create(2, "t", nonce=NONCE, partitioner=HASH), "a delimiter needs a range table"),
    ],
    ids=["split point inside a group", "hash table"],
)
def test_unsuitable_table_with_delimiter_is_refused(request_: m.CreateTable, reason: str) -> None:
    cluster = serving_cluster()
    cluster.ask(request_)
    reply = cluster.answer_to(2)
    assert isinstance(reply, m.AdminError)
    assert reply.error == "InvalidRequest"
    assert reason in reply.what
    assert not cluster.shards_of("t")
