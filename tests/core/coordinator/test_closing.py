"""The first step of a drop: no replica is deleted while its table may have a commit record (rule 38)."""

import itertools

import msgspec
import pytest

from tests.core.coordinator.fake_cluster import RANGE, FakeCluster, Group, create, serving_cluster, status_of
from tests.core.coordinator.lost_map import lose_map
from zkv.core.message import Message
from zkv.core.protocol import messages as m
from zkv.core.protocol.drops import ClosedShards, ForceDrop
from zkv.core.shard.commands import EFFECT_NONE, EFFECT_UNKNOWN
from zkv.core.shard.transactions.records import Participant
from zkv.ids import NodeId

NUMBERS = itertools.count(100)
NODES = ("n1", "n2", "n3")
LONG_MS = 30_000  # longer than each time-out of a drop


def reply(cluster: FakeCluster, request: Message) -> Message:
    request = msgspec.structs.replace(request, id=next(NUMBERS))
    cluster.ask(request)
    cluster.run_until(lambda: cluster.answer_to(request.id) is not None)
    return cluster.answer_to(request.id)


def with_tables(cluster: FakeCluster | None = None, *, replicas: int = 3) -> FakeCluster:
    """`staging` has two shards, and `final` one."""
    cluster = cluster or serving_cluster()
    reply(cluster, create(0, "staging", partitioner=RANGE, splits=(b"m",), replicas=replicas))
    reply(cluster, create(0, "final", partitioner=RANGE))
    return cluster


def commit(cluster: FakeCluster) -> Group:
    """Give the second shard of `staging` a commit record that waits for `final`."""
    group = cluster.groups[cluster.shards_of("staging")[1].shard]
    group.awaited = (Participant(cluster.shards_of("final")[0].table, b"", b""),)
    return group


def drop(cluster: FakeCluster) -> Message:
    return reply(cluster, m.DropTable(0, "staging"))


def deletions(cluster: FakeCluster) -> set[type]:
    return {type(order) for name in cluster.nodes for order in cluster.orders_to(name, m.DropShard)}


@pytest.mark.rule(38)
def test_the_drop_waits_for_a_commit_record_however_long_and_names_it() -> None:
    cluster = with_tables()
    group, final = commit(cluster), cluster.shards_of("final")[0]
    cluster.kill("n3")
    cluster.run(2_000)
    refused = drop(cluster)
    reason = (
        f"shard {group.info.shard} has 1 committed transaction with writes that are not yet applied in "
        f"shard {final.shard} of table final (not up: n3)"
    )
    assert (refused.error, refused.effect, refused.what.endswith(reason)) == ("Unavailable", EFFECT_UNKNOWN, True)
    cluster.run(LONG_MS)
    assert status_of(cluster)["waiting_drops"] == {"staging": reason}
    assert deletions(cluster) == set()
    assert reply(cluster, create(0, "staging", nonce=5)).what == "table staging is being dropped"
    group.awaited = ()
    cluster.run_until(lambda: not cluster.shards_of("staging"))
    assert (deletions(cluster), cluster.state.closed_tables) == ({m.DropShard}, ())


def test_a_new_coordinator_continues_both_steps() -> None:
    cluster = with_tables()
    group = commit(cluster)
    cluster.on_order = lambda node, order: not isinstance(order, m.CloseShard)
    drop(cluster)
    cluster.start_coordinator()
    cluster.on_order = lambda node, order: not (isinstance(order, m.DropShard) and node.name == "n3")
    cluster.run_until(lambda: group.is_closed)
    group.awaited = ()
    cluster.run_until(lambda: bool(deletions(cluster)))
    cluster.start_coordinator()  # no shard of the table has a leader that could report again
    cluster.on_order = lambda node, order: True
    cluster.run_until(lambda: not cluster.shards_of("staging"))


def test_a_recovered_map_continues_the_drop_of_a_table_with_a_closed_shard() -> None:
    cluster = with_tables()
    group = commit(cluster)
    drop(cluster)
    lose_map(cluster)
    cluster.run_until(lambda: bool(cluster.state.closed_tables))
    cluster.run(LONG_MS)
    assert deletions(cluster) == set()
    group.awaited = ()
    cluster.run_until(lambda: not cluster.shards_of("staging"))


def test_a_report_does_not_count_for_keys_that_a_merge_adds() -> None:
    cluster = with_tables()
    target, source = cluster.groups[cluster.shards_of("staging")[0].shard], commit(cluster)
    cluster.on_order = lambda node, order: not isinstance(order, m.MergeShard)
    cluster.ask(m.MergeTable(1, "staging", b"m"))
    drop(cluster)
    cluster.on_order = lambda node, order: True
    cluster.run_until(lambda: source.info.shard not in cluster.state.map.shards)
    cluster.run(2_000)
    assert deletions(cluster) == set()
    target.awaited = ()
    cluster.run_until(lambda: not cluster.shards_of("staging"))


@pytest.mark.slow
def test_a_shard_that_has_lost_its_majority_is_dropped_if_no_replica_has_a_commit_record() -> None:
    cluster = with_tables()
    cluster.wipe("n1")
    cluster.wipe("n2")
    cluster.kill("n3")
    cluster.run(2_000)
    assert isinstance(drop(cluster), m.AdminError), "the last replica may have one"
    cluster.restart("n3")
    cluster.run_until(lambda: not cluster.shards_of("staging"))


def test_only_an_operator_gives_up_the_commit_record_of_a_shard_that_has_lost_its_majority() -> None:
    cluster = with_tables()
    commit(cluster)
    force = ForceDrop(0, "staging", cluster.shards_of("staging")[0].table)
    assert reply(cluster, force).error == "NotPossible"
    cluster.wipe("n1")
    cluster.wipe("n2")
    cluster.run(2_000)
    assert "(a majority of its disks is lost) has not reported whether" in drop(cluster).what
    cluster.run(LONG_MS)
    assert deletions(cluster) == set()
    assert isinstance(reply(cluster, force), m.AdminOk)
    cluster.run_until(lambda: not cluster.shards_of("staging"))
    assert isinstance(reply(cluster, force), m.AdminOk), "a repeated request"


def test_a_forced_drop_must_name_its_table_because_the_audit_log_shows_the_name() -> None:
    cluster = with_tables()
    commit(cluster)
    drop(cluster)
    refused = reply(cluster, ForceDrop(0, "final", cluster.shards_of("staging")[0].table))
    assert (refused.error, refused.effect, deletions(cluster)) == ("NotPossible", EFFECT_NONE, set())


def test_the_drop_does_not_wait_for_a_table_that_is_dropped() -> None:
    """A leader that has started after the drop of the newest table cannot tell it from one that its map lacks yet."""
    cluster = with_tables()
    group = commit(cluster)
    group.awaited += (Participant(cluster.shards_of("default")[0].table, b"", b""),)
    drop(cluster)
    assert isinstance(reply(cluster, m.DropTable(0, "final")), m.AdminOk)
    cluster.run(2_000)
    assert status_of(cluster)["waiting_drops"]["staging"].count(" table") == 1, "it names only the remaining table"
    assert isinstance(reply(cluster, m.DropTable(0, "default")), m.AdminOk)
    cluster.run_until(lambda: not cluster.shards_of("staging"))


def test_a_node_of_another_cluster_does_not_drop_a_table_with_the_same_ids() -> None:
    """A node keeps running if a new cluster has taken the address of its coordinator."""
    old, new = with_tables(), with_tables()
    group = commit(old)
    drop(old)
    new.ask(ClosedShards((old.closed_shard(group.info.shard),)), b"node of the old cluster")
    new.run(2_000)
    assert (new.serves("staging"), new.state.closed_tables) == (True, ())


def test_the_refusal_to_remove_the_only_node_of_a_closing_shard_names_the_way_out() -> None:
    cluster = with_tables(replicas=1)
    info = cluster.shards_of("staging")[0]
    removal = m.ChangeNode(0, info.membership.voters[0].node, "remove")
    cluster.kill(removal.node)
    cluster.run(2_000)
    drop(cluster)
    assert "`zkv recover drop staging`" in reply(cluster, removal).what
    reply(cluster, ForceDrop(0, "staging", info.table))
    assert isinstance(reply(cluster, removal), m.AdminOk)
    cluster.run_until(lambda: not cluster.shards_of("staging"))


def test_shards_without_any_disk_have_nothing_to_wait_for() -> None:
    cluster = with_tables(replicas=1)
    for info in cluster.shards_of("staging"):
        cluster.wipe(info.membership.voters[0].node)
    cluster.run(2_000)
    assert isinstance(drop(cluster), m.AdminOk)


def test_a_shard_is_closed_while_a_member_is_down_since_before_a_restart_of_the_coordinator() -> None:
    cluster = with_tables(serving_cluster(*NODES))
    group = commit(cluster)
    cluster.kill("n3")
    cluster.start_coordinator()
    cluster.run(2_000)
    assert "1 committed transaction" in drop(cluster).what
    assert group.is_closed


def test_the_replicas_of_a_table_are_repaired_while_its_drop_waits() -> None:
    cluster = with_tables(serving_cluster("n1", "n2", "n3", "n4"))
    group = commit(cluster)
    drop(cluster)
    lost = group.info.membership.voters[0].node
    cluster.kill(lost)
    cluster.run(2_000)
    cluster.ask(m.ChangeNode(next(NUMBERS), NodeId(lost), "remove"))
    cluster.run_until(lambda: sum(map(cluster.is_alive, group.info.membership.voters)) == 3, 60_000)
    assert cluster.state.closed_tables
