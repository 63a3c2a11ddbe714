"""A table under the name of a dropped one: its versions (rule 37), and when the name is free (rule 38)."""

import itertools

import pytest

from tests.core.coordinator.fake_cluster import CLIENT, RANGE, FakeCluster, create, serving_cluster
from tests.core.coordinator.lost_map import lose_map
from zkv import limits
from zkv.core.coordinator.admin import drops, first_versions
from zkv.core.coordinator.admin.first_versions import UNKNOWN_VERSIONS
from zkv.core.message import Message
from zkv.core.protocol import messages as m
from zkv.core.protocol.drops import ForceDrop
from zkv.core.protocol.settings import SetSettings
from zkv.core.shard.commands import EFFECT_UNKNOWN
from zkv.core.shard.descriptor import ShardState
from zkv.core.shard.recovery import COUNTER_STEP
from zkv.ids import NodeId, TableId

pytestmark = [pytest.mark.rule(37, 38), pytest.mark.promise("versions")]

NUMBERS = itertools.count(100)


def reply(cluster: FakeCluster, request: m.CreateTable | m.DropTable | ForceDrop | m.ChangeNode) -> Message | None:
    cluster.ask(request)
    cluster.run_until(lambda: cluster.answer_to(request.id) is not None)
    return cluster.answer_to(request.id)


def first_version(cluster: FakeCluster, name: str = "t", replicas: int = 3) -> int:
    """Create the table, and return the version at which all its shards begin."""
    number = next(NUMBERS)
    assert isinstance(reply(cluster, create(number, name, nonce=number, shards=2, replicas=replicas)), m.AdminOk)
    (version,) = {cluster.groups[info.shard].info.range_version for info in cluster.shards_of(name)}
    return version


def drop(cluster: FakeCluster, name: str = "t") -> None:
    assert isinstance(reply(cluster, m.DropTable(next(NUMBERS), name)), m.AdminOk)


def test_versions_continue_above_the_dropped_table_after_a_restart() -> None:
    cluster = serving_cluster()
    assert first_version(cluster) == 1
    cluster.nodes["n2"].highest_version = 700
    drop(cluster)
    cluster.start_coordinator()
    assert first_version(cluster) == 701
    assert first_version(cluster, "other") == 1


def test_forgotten_name_continues_too(monkeypatch: pytest.MonkeyPatch) -> None:
    for module in (drops, first_versions):
        monkeypatch.setattr(module, "DROPPED_SETTINGS_MAX", 2)
    cluster = serving_cluster()
    cluster.nodes["n1"].highest_version = 700
    for name in ("t", "a", "b", "c"):
        first_version(cluster, name)
        drop(cluster, name)
    assert "t" not in [settings.name for settings in cluster.state.settings.values()]
    assert 700 < first_version(cluster) < 710


def test_drop_waits_for_a_lease_from_a_higher_earlier_setting() -> None:
    cluster = serving_cluster()
    first_version(cluster)
    cluster.ask(SetSettings(901, {"election_ms": 2_000}))
    cluster.kill("n1")
    cluster.ask(SetSettings(902, {"election_ms": 600}))
    cluster.run(2_000)
    began_ms = cluster.now_ms
    drop(cluster)
    assert cluster.now_ms - began_ms >= 2_000


def test_drop_waits_for_the_lease_of_an_unreachable_replica() -> None:
    cluster = serving_cluster()
    first_version(cluster)
    cluster.kill("n1")
    cluster.run(2_000)
    cluster.nodes["n2"].highest_version = 700
    began_ms = cluster.now_ms
    drop(cluster)
    assert cluster.now_ms - began_ms > limits.LEASE_MS * 1.1
    assert first_version(cluster, replicas=2) == 701


def force_drop(cluster: FakeCluster, name: str) -> None:
    """Begin a drop, and end its wait for the shards without a leader."""
    assert "has not reported" in reply(cluster, m.DropTable(next(NUMBERS), name)).what
    assert isinstance(reply(cluster, ForceDrop(next(NUMBERS), name, cluster.shards_of(name)[0].table)), m.AdminOk)


def with_unreachable_majority() -> FakeCluster:
    cluster = serving_cluster()
    first_version(cluster)
    for name in ("n1", "n2"):
        cluster.kill(name)
    cluster.run(2_000)
    force_drop(cluster, "t")
    refused = reply(cluster, m.DropTable(next(NUMBERS), "t"))
    assert isinstance(refused, m.AdminError)
    assert (refused.effect, refused.what.endswith("start or remove n1, n2")) == (EFFECT_UNKNOWN, True)
    cluster.ask(m.DropTable(next(NUMBERS), "t"))
    cluster.run(3_000)
    assert cluster.shards_of("t"), "the two nodes may still serve it"
    return cluster


def test_drop_waits_for_an_unreachable_majority() -> None:
    cluster = with_unreachable_majority()
    cluster.nodes["n1"].highest_version = 700
    cluster.restart("n1")
    cluster.run_until(lambda: not cluster.shards_of("t"))
    assert first_version(cluster, replicas=2) == 701


@pytest.mark.parametrize("is_removed", [True, False])
def test_versions_of_a_lost_majority_are_skipped(*, is_removed: bool) -> None:
    cluster = with_unreachable_majority()
    force_drop(cluster, "default")  # it would lose its majority too
    for name in ("n1", "n2"):
        if is_removed:
            cluster.ask(m.ChangeNode(next(NUMBERS), NodeId(name), "remove"))
        else:
            cluster.wipe(name)
    cluster.run_until(lambda: not cluster.shards_of("t"))
    assert first_version(cluster, replicas=1) > UNKNOWN_VERSIONS


def test_shard_of_an_unreported_split_is_deleted_before_the_reply() -> None:
    cluster = serving_cluster()
    reply(cluster, create(1, "t", partitioner=RANGE))
    cluster.ask(m.SplitTable(2, "t", b"m"))
    (plan,) = cluster.state.splits.values()
    assert not plan.is_applied
    drop(cluster)
    assert not [node for node in cluster.nodes.values() if plan.split.shard in node.replicas.values()]


def test_versions_continue_after_a_recovery_of_the_map() -> None:
    cluster = serving_cluster()
    lose_map(cluster)
    node = cluster.nodes["n3"]
    cluster.run_until(lambda: cluster.map.version > 0 and node.registered)
    node.alive = False
    cluster.ask(create(1, "t"))
    cluster.run(500)
    assert not cluster.shards_of("t"), "the node has not reported its versions yet"
    cluster.ask(m.VersionedHeartbeat(NodeId("n3"), node.incarnation, 1, (), 1 << 50), node.source)
    cluster.run_until(lambda: bool(cluster.shards_of("t")))
    assert {info.range_version for info in cluster.shards_of("t")} == {(1 << 50) + 1}


def test_recovery_of_the_map_skips_versions_that_no_node_can_report() -> None:
    cluster, given = serving_cluster(), 0
    for _ in range(3):
        lose_map(cluster)
        cluster.run_until(lambda: cluster.map.version > 0 and cluster.serves("default"))
        begins_at = first_version(cluster)
        assert given < begins_at < 2**53 // 64
        given = cluster.nodes["n1"].highest_version = begins_at + 3 * UNKNOWN_VERSIONS
        drop(cluster)
        cluster.nodes["n1"].highest_version = 0  # as if the nodes of the table had left the cluster


def test_shard_that_is_lost_during_its_creation_skips_its_versions() -> None:
    """Two replicas serve before the third exists."""
    cluster = serving_cluster()
    cluster.on_order = lambda node, order: not (node.name == "n3" and isinstance(order, m.CreateReplica))
    cluster.ask(create(1, "t", shards=1))
    cluster.run_until(lambda: cluster.serves("t"))
    (lost,) = cluster.shards_of("t")
    assert (lost.state, lost.range_version) == (ShardState.CREATING, 1)
    cluster.on_order = lambda node, order: True
    for name in ("n2", "n3"):
        cluster.wipe(name)
    cluster.run_until(lambda: isinstance(cluster.answer_to(1), m.AdminOk))
    (new,) = cluster.shards_of("t")
    assert (new.shard != lost.shard, cluster.groups[new.shard].info.range_version) == (True, 1 + COUNTER_STEP)


def test_creation_that_is_retried_during_a_drop_continues_the_versions() -> None:
    cluster = serving_cluster()
    first_version(cluster)
    cluster.nodes["n1"].highest_version = 700
    old = cluster.shards_of("t")[0].table
    cluster.ask(m.DropTable(1, "t"))
    while all(info.table == old for info in cluster.shards_of("t")):
        cluster.coordinator.receive(CLIENT, create(next(NUMBERS), "t", nonce=1))
        cluster.turn()
    assert {info.range_version for info in cluster.shards_of("t")} == {701}


def test_drop_by_id_spares_another_table() -> None:
    cluster = serving_cluster()
    first_version(cluster)
    table = cluster.shards_of("t")[0].table
    assert reply(cluster, m.DropTableById(1, "t", TableId(0))) == m.AdminOk(1, cluster.map.version)
    assert isinstance(reply(cluster, m.DropTableById(2, "t", table)), m.AdminOk)
    first_version(cluster)
    assert reply(cluster, m.DropTableById(3, "t", table)).error == "NoSuchTable"
    assert cluster.serves("t")
