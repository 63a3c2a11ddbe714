"""The default table: created with the first node, and grown to three replicas with the third one."""

import msgspec
import pytest

from tests.core.coordinator.fake_cluster import HASH, FakeCluster
from zkv.core.client.admin import create_table
from zkv.core.coordinator.state.replace_plan import Cause
from zkv.core.coordinator.status import below_replica_count, operator_rows
from zkv.core.protocol import messages as m


def voter_counts(cluster: FakeCluster, table: str = "default") -> set[int]:
    """Return the number of voters of each shard."""
    return {len(info.membership.voters) for info in cluster.shards_of(table)}


def single_node() -> FakeCluster:
    """Return a cluster of one node with the default table."""
    cluster = FakeCluster("n1")
    cluster.run_until(lambda: cluster.serves("default"))
    assert voter_counts(cluster) == {1}
    return cluster


def with_new_nodes() -> FakeCluster:
    """Return a cluster with two new nodes that have learners, not promoted yet."""
    cluster = single_node()
    cluster.on_order = lambda node, order: not isinstance(order, m.ChangeMember) or order.action != "promote"
    cluster.join("n2")
    cluster.join("n3")
    cluster.run_until(lambda: any(info.membership.learners for info in cluster.map.shards))
    return cluster


def test_default_table_grows_to_three_replicas() -> None:
    cluster = single_node()
    cluster.join("n2")
    cluster.run(20_000)
    assert voter_counts(cluster) == {1}, "with two voters, the loss of one node would stop the shard"
    cluster.join("n3")
    cluster.run_until(lambda: voter_counts(cluster) == {3} and not cluster.state.operators, 60_000)
    assert below_replica_count(cluster.state.map) == []
    cluster.kill("n1")
    cluster.run_until(
        lambda: all(map(cluster.is_alive, filter(None, (info.leader_member() for info in cluster.map.shards))))
    )
    assert cluster.serves("default")


def test_added_replica_is_listed_and_cannot_be_cancelled() -> None:
    cluster = single_node()
    cluster.on_order = lambda node, order: not isinstance(order, m.ChangeMember)
    cluster.join("n2")
    cluster.join("n3")
    cluster.run_until(lambda: bool(cluster.state.operators))
    (row, *_) = operator_rows(cluster.state, cluster.coordinator.reports)
    assert (row.kind, row.step, row.source) == ("add-replica", "learn", None)
    assert row.on in ("n2", "n3")
    cluster.ask(m.CancelOperator(9, row.id))
    answer = cluster.answer_to(9)
    assert isinstance(answer, m.AdminError)
    assert "restores a missing replica" in answer.what
    assert any("adding replica" in line for line in cluster.events)


def test_requested_table_keeps_its_replica_count() -> None:
    cluster = single_node()
    cluster.ask(m.CreateTable(1, 7, "scratch", HASH, 1, 4))
    cluster.join("n2")
    cluster.join("n3")
    cluster.run_until(lambda: voter_counts(cluster) == {3} and not cluster.state.operators, 60_000)
    assert voter_counts(cluster, "scratch") == {1}


def test_table_without_requested_replicas_grows() -> None:
    cluster = single_node()
    request = create_table("scratch", 7, shards=4).command
    assert isinstance(request, m.CreateTable)
    cluster.ask(msgspec.structs.replace(request, id=1))
    cluster.run_until(lambda: isinstance(cluster.answer_to(1), m.AdminOk))
    assert voter_counts(cluster, "scratch") == {1}
    cluster.ask(msgspec.structs.replace(request, id=2))
    assert isinstance(cluster.answer_to(2), m.AdminOk), "a retry of the same request succeeds"
    cluster.join("n2")
    cluster.join("n3")
    cluster.run_until(lambda: voter_counts(cluster, "scratch") == {3} and not cluster.state.operators, 60_000)


@pytest.mark.slow
def test_dead_new_node_does_not_block_growth() -> None:
    cluster = with_new_nodes()
    cluster.kill("n3")
    cluster.on_order = lambda node, order: True
    cluster.join("n4")
    cluster.run_until(lambda: voter_counts(cluster) == {3} and not cluster.state.operators, 200_000)
    assert all(map(cluster.is_alive, (voter for info in cluster.map.shards for voter in info.membership.voters)))


@pytest.mark.slow
@pytest.mark.parametrize("dies", ["n2", "n3"])
def test_one_of_two_new_nodes_dies_other_gets_replicas(dies: str) -> None:
    cluster = with_new_nodes()
    cluster.kill(dies)
    cluster.on_order = lambda node, order: True
    cluster.run_until(lambda: voter_counts(cluster) == {2} and not cluster.state.operators, 200_000)
    cluster.join("n4")
    cluster.run_until(lambda: voter_counts(cluster) == {3} and not cluster.state.operators, 200_000)
    assert {len({voter.node for voter in info.membership.voters}) for info in cluster.map.shards} == {3}


def test_new_node_with_lost_disk_gets_another_replica() -> None:
    cluster = with_new_nodes()
    assert {plan.cause for plan in cluster.state.operators.values()} == {Cause.GROW}
    cluster.wipe("n3")
    cluster.on_order = lambda node, order: True
    cluster.run_until(lambda: voter_counts(cluster) == {3} and not cluster.state.operators, 60_000)
    assert all(map(cluster.is_alive, (voter for info in cluster.map.shards for voter in info.membership.voters)))


def test_table_created_during_an_outage_counts_as_short_until_it_has_grown() -> None:
    """An operator stops the next node when all nodes are up and no shard is below its replica count."""
    cluster = FakeCluster("n1", "n2", "n3")
    cluster.run_until(lambda: cluster.serves("default"))
    cluster.kill("n1")
    cluster.run_until(lambda: bool(below_replica_count(cluster.state.map)))
    cluster.ask(msgspec.structs.replace(create_table("scratch", 7, shards=4).command, id=1))
    cluster.run_until(lambda: isinstance(cluster.answer_to(1), m.AdminOk))
    assert voter_counts(cluster, "scratch") == {2}
    cluster.restart("n1")
    cluster.run_until(lambda: not below_replica_count(cluster.state.map))
    assert voter_counts(cluster, "scratch") == {3}


@pytest.mark.parametrize(("name", "replicas", "waits"), [("default", 1, False), ("default", 0, True), ("t", 1, True)])
def test_request_for_the_default_table_with_one_replica_ends_the_wait(name: str, replicas: int, waits: bool) -> None:
    cluster = FakeCluster("n1")
    cluster.run(500)
    cluster.ask(m.CreateTable(1, 7, name, HASH, replicas, 0))
    assert (cluster.run_until(lambda: cluster.serves("default")) > 2_000) == waits
