"""Requests to create and drop tables."""

from collections import Counter

import msgspec
import pytest

from tests.core.coordinator.fake_cluster import RANGE, create, serving_cluster
from zkv import limits
from zkv.core.protocol import messages as m
from zkv.core.protocol.versions import PROTOCOL_VERSION
from zkv.core.shard.commands import EFFECT_DONE, EFFECT_NONE, EFFECT_UNKNOWN
from zkv.core.shard.descriptor import ShardState
from zkv.ids import NodeId, ReplicaId, ShardId


def test_table_is_created_once_each_shard_has_leader() -> None:
    cluster = serving_cluster()
    cluster.electing = False
    cluster.ask(create(1, "t", shards=6))
    assert {info.state for info in cluster.shards_of("t")} == {ShardState.CREATING}
    cluster.run(1_000)
    assert {info.state for info in cluster.shards_of("t")} == {ShardState.ACTIVE}
    assert cluster.answer_to(1) is None
    cluster.electing = True
    cluster.run(100)
    assert cluster.serves("t")
    assert cluster.answer_to(1) == m.AdminOk(1, cluster.state.map.version)
    assert len(cluster.shards_of("t")) == 6


def test_range_table_starts_with_requested_splits() -> None:
    cluster = serving_cluster()
    cluster.ask(create(1, "r", partitioner=RANGE, splits=(b"g", b"p")))
    cluster.run_until(lambda: isinstance(cluster.answer_to(1), m.AdminOk))
    assert [(info.start, info.end) for info in cluster.shards_of("r")] == [(b"", b"g"), (b"g", b"p"), (b"p", b"")]
    assert Counter(voter.node for info in cluster.shards_of("r") for voter in info.membership.voters) == {
        "n1": 3,
        "n2": 3,
        "n3": 3,
    }


def test_repeated_creation_succeeds_without_second_table() -> None:
    cluster = serving_cluster()
    for number in (1, 2):
        cluster.ask(create(number, "t", nonce=42))
    cluster.run_until(lambda: cluster.answer_to(1) is not None and cluster.answer_to(2) is not None)
    cluster.ask(create(3, "t", nonce=42))
    assert [isinstance(cluster.answer_to(number), m.AdminOk) for number in (1, 2, 3)] == [True] * 3
    assert [table.name for table in cluster.map.tables] == ["default", "t"]


@pytest.mark.parametrize(
    "other",
    [
        create(2, "t", nonce=43),
        create(2, "t", nonce=42, replicas=1),
        create(2, "t", nonce=42, shards=5),
        create(2, "t", nonce=42, partitioner=RANGE),
        create(2, "default", nonce=42),
    ],
    ids=["another caller", "other replicas", "other shards", "other partitioner", "the default table"],
)
def test_existing_name_is_refused(other: m.CreateTable) -> None:
    cluster = serving_cluster()
    cluster.ask(create(1, "t", nonce=42))
    cluster.run_until(lambda: cluster.answer_to(1) is not None)
    cluster.ask(other)
    answer = cluster.answer_to(2)
    assert isinstance(answer, m.AdminError)
    assert (answer.error, answer.effect) == ("TableExists", EFFECT_NONE)


@pytest.mark.parametrize(
    ("request_", "error", "text"),
    [
        (create(1, "t", replicas=4), "Unavailable", "4 replicas need 4 nodes, but only 3 accept replicas"),
        (create(1, "t", splits=(b"a",)), "InvalidRequest", "for range tables"),
        (create(1, "t", partitioner=RANGE, splits=(b"b", b"a")), "InvalidRequest", "must rise"),
        (m.DropTable(1, "t"), "NoSuchTable", "no table 't'"),
    ],
    ids=["too few nodes", "splits of a hash table", "splits that fall", "drop of nothing"],
)
def test_impossible_request_is_refused_without_effect(request_: m.CreateTable, error: str, text: str) -> None:
    cluster = serving_cluster()
    before = cluster.map
    cluster.ask(request_)
    answer = cluster.answer_to(1)
    assert isinstance(answer, m.AdminError)
    assert (answer.error, answer.effect) == (error, EFFECT_NONE)
    assert text in answer.what
    assert cluster.map == before


def test_down_node_gets_no_replica() -> None:
    cluster = serving_cluster("n1", "n2", "n3", "n4")
    cluster.kill("n4")
    cluster.run(2_000)
    cluster.ask(create(1, "t"))
    cluster.run_until(lambda: isinstance(cluster.answer_to(1), m.AdminOk))
    assert {voter.node for info in cluster.shards_of("t") for voter in info.membership.voters} == {"n1", "n2", "n3"}


def test_slow_creation_times_out_and_continues() -> None:
    cluster = serving_cluster()
    cluster.on_order = lambda node, order: not isinstance(order, m.CreateReplica)
    cluster.ask(create(1, "t"))
    cluster.run_until(lambda: cluster.answer_to(1) is not None)
    answer = cluster.answer_to(1)
    assert isinstance(answer, m.AdminError)
    assert (answer.error, answer.effect) == ("Timeout", EFFECT_UNKNOWN)
    cluster.on_order = lambda node, order: True
    cluster.run_until(lambda: cluster.serves("t"))


def test_lost_command_is_repeated() -> None:
    cluster = serving_cluster()
    cluster.on_order = lambda node, order: not (isinstance(order, m.CreateReplica) and cluster.now_ms < deadline)
    deadline = cluster.now_ms + 700
    cluster.ask(create(1, "t", shards=2))
    took = cluster.run_until(lambda: isinstance(cluster.answer_to(1), m.AdminOk))
    assert took < 1_500
    orders = [order for order in cluster.orders_to("n1", m.CreateReplica) if isinstance(order, m.CreateReplica)]
    again = Counter(order.replica for order in orders if order.info.table == 2)
    assert len(again) == 2
    assert max(again.values()) == 3


def test_shard_with_majority_of_disks_lost_is_recreated() -> None:
    cluster = serving_cluster()
    cluster.on_order = lambda node, order: not (node.name == "n3" and isinstance(order, m.CreateReplica))
    cluster.ask(create(1, "t", shards=2))
    cluster.run(200)
    first = cluster.shards_of("t")
    cluster.on_order = lambda node, order: True
    for name in ("n2", "n3"):
        cluster.kill(name)
        cluster.wipe(name)
    cluster.run_until(lambda: isinstance(cluster.answer_to(1), m.AdminOk))
    second = cluster.shards_of("t")
    assert [(info.start, info.end) for info in second] == [(info.start, info.end) for info in first]
    assert {info.shard for info in first}.isdisjoint(info.shard for info in second)
    old = {voter.replica for info in first for voter in info.membership.voters}
    assert old.isdisjoint(voter.replica for info in second for voter in info.membership.voters)
    cluster.run(2_000)
    for node in cluster.nodes.values():
        assert old.isdisjoint(node.replicas)  # replicas of the first attempt are deleted


@pytest.mark.parametrize("away", [("n3",), ("n2",), ("n2", "n3")], ids=["not created yet", "created", "a majority"])
def test_creating_shard_is_kept_while_nodes_are_silent(
    away: tuple[str, ...],
) -> None:
    cluster = serving_cluster("n1", "n2", "n3", "n4", "n5", "n6")
    cluster.on_order = lambda node, order: not (node.name == "n3" and isinstance(order, m.CreateReplica))
    cluster.ask(create(1, "t"))
    cluster.run(100)
    first = [(info.shard, info.membership.voters) for info in cluster.shards_of("t")]
    for name in away:
        cluster.kill(name)
    cluster.run(5_000)
    assert [(info.shard, info.membership.voters) for info in cluster.shards_of("t")] == first
    cluster.on_order = lambda node, order: True
    for name in away:
        cluster.restart(name)
    cluster.run_until(lambda: isinstance(cluster.answer_to(1), m.AdminOk))
    assert [info.shard for info in cluster.shards_of("t")] == [shard for shard, _ in first]


def test_disk_lost_during_creation_is_replaced_afterwards() -> None:
    cluster = serving_cluster()
    cluster.ask(create(1, "t", shards=2))
    cluster.on_order = lambda node, order: not (node.name == "n3" and isinstance(order, m.CreateReplica))
    cluster.run(100)
    first = cluster.shards_of("t")
    cluster.on_order = lambda node, order: True
    cluster.kill("n3")
    cluster.wipe("n3")
    cluster.run_until(lambda: isinstance(cluster.answer_to(1), m.AdminOk))
    cluster.run(3_000)
    assert [info.shard for info in cluster.shards_of("t")] == [info.shard for info in first]
    for before, after in zip(first, cluster.shards_of("t"), strict=True):
        kept = {voter for voter in before.membership.voters if voter.node != "n3"}
        assert kept < set(after.membership.voters)
        assert before.membership.voters != after.membership.voters
        assert {voter.node for voter in after.membership.voters} == {"n1", "n2", "n3"}


@pytest.mark.slow
def test_shard_becomes_active_without_dead_node() -> None:
    cluster = serving_cluster("n1", "n2", "n3", "n4")
    cluster.on_order = lambda node, order: not (node.name == "n3" and isinstance(order, m.CreateReplica))
    cluster.ask(create(1, "t"))
    cluster.run(100)
    cluster.kill("n3")
    took = cluster.run_until(lambda: isinstance(cluster.answer_to(1), m.AdminOk))
    assert took < 3_000
    cluster.run(70_000)
    assert {voter.node for info in cluster.shards_of("t") for voter in info.membership.voters} == {"n1", "n2", "n4"}


def test_late_register_does_not_recreate_shard() -> None:
    cluster = serving_cluster()
    cluster.on_order = lambda node, order: not (node.name == "n3" and isinstance(order, m.CreateReplica))
    cluster.ask(create(1, "t"))
    cluster.run(100)
    first = [info.shard for info in cluster.shards_of("t")]
    for node in (cluster.nodes["n1"], cluster.nodes["n2"]):
        late = m.Register(
            NodeId(node.name), node.incarnation, node.cluster, node.address, "", 1.0, PROTOCOL_VERSION, ()
        )
        cluster.ask(late, node.source)
    assert cluster.coordinator.node_registry.lost_replicas
    assert [info.shard for info in cluster.shards_of("t")] == first


def test_dropped_table_leaves_map_after_replicas() -> None:
    cluster = serving_cluster()
    cluster.ask(create(1, "t", shards=4))
    cluster.run_until(lambda: isinstance(cluster.answer_to(1), m.AdminOk))
    cluster.on_order = lambda node, order: not isinstance(order, m.DropShard)
    cluster.ask(m.DropTable(2, "t"))
    cluster.run(1_000)
    assert {info.state for info in cluster.shards_of("t")} == {ShardState.DROPPING}
    cluster.on_order = lambda node, order: True
    cluster.run_until(lambda: cluster.answer_to(2) is not None)
    assert cluster.answer_to(2) == m.AdminOk(2, cluster.state.map.version)
    assert [table.name for table in cluster.map.tables] == ["default"]
    assert {shard for node in cluster.nodes.values() for shard in node.replicas.values()} == set(range(1, 13))


def test_returning_node_deletes_replica_of_dropped_table() -> None:
    cluster = serving_cluster()
    cluster.ask(create(1, "t", shards=2))
    cluster.run_until(lambda: isinstance(cluster.answer_to(1), m.AdminOk))
    cluster.kill("n2")
    cluster.run(2_000)
    cluster.ask(m.DropTable(2, "t"))
    cluster.run_until(lambda: isinstance(cluster.answer_to(2), m.AdminOk))
    cluster.start_coordinator()
    cluster.run(1_000)
    assert len(cluster.nodes["n2"].replicas) == 14
    cluster.restart("n2")
    cluster.run(2_000)
    assert set(cluster.nodes["n2"].replicas.values()) == set(range(1, 13))
    cluster.sent.clear()
    cluster.run(2_000)
    assert cluster.orders_to("n2", m.DropShard) == []


def test_replica_with_unassigned_shard_id_is_kept() -> None:
    cluster = serving_cluster()
    shard = cluster.shards_of("default")[0]
    unknown = msgspec.structs.replace(shard, shard=ShardId(999))
    node = cluster.nodes["n1"]
    report = m.ShardReport(ReplicaId(5000), unknown, is_leader=True, applied=1, rows=-1, bytes=-1)
    cluster.coordinator.receive(node.source, m.NodeHeartbeat(NodeId("n1"), node.incarnation, 999, (report,)))
    cluster.run(2_000)
    assert cluster.orders_to("n1", m.DropShard) == []
    assert ShardId(999) not in cluster.state.map.shards


def test_table_recreated_after_drop_has_new_id() -> None:
    cluster = serving_cluster()
    cluster.ask(create(1, "t", shards=2))
    cluster.run_until(lambda: cluster.answer_to(1) is not None)
    cluster.ask(m.DropTable(2, "t"))
    cluster.run_until(lambda: cluster.answer_to(2) is not None)
    cluster.ask(create(3, "t", nonce=10, shards=2))
    cluster.run_until(lambda: cluster.answer_to(3) is not None)
    assert [table.table for table in cluster.map.tables] == [1, 3]
    assert [info.shard for info in cluster.shards_of("t")] == [15, 16]


def test_late_creation_retry_does_not_restore_dropped_table() -> None:
    cluster = serving_cluster()
    cluster.ask(create(1, "t", nonce=10))
    cluster.run_until(lambda: cluster.answer_to(1) is not None)
    cluster.ask(m.DropTable(2, "t"))
    cluster.run_until(lambda: cluster.answer_to(2) is not None)
    cluster.start_coordinator()
    cluster.ask(create(3, "t", nonce=10))
    answer = cluster.answer_to(3)
    assert isinstance(answer, m.AdminError)
    assert (answer.error, answer.effect) == ("NoSuchTable", EFFECT_DONE)


def test_table_too_large_for_map_frame_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    """The map is durable. If it were too large to send, nodes and clients could never get it again."""
    cluster = serving_cluster()
    long = tuple(b"%04d" % number + bytes(1_400) for number in range(3_200))
    cluster.ask(create(1, "t", partitioner=RANGE, splits=long, shards=0))
    refused = cluster.answer_to(1)
    assert isinstance(refused, m.AdminError)
    assert refused.error == "InvalidRequest"
    monkeypatch.setattr(limits, "MAP_BYTES_MAX", 100)
    cluster.ask(create(2, "t"))
    full = cluster.answer_to(2)
    assert isinstance(full, m.AdminError)
    assert "drop a table" in full.what


def test_repeated_create_and_drop_uses_bounded_memory() -> None:
    cluster = serving_cluster()
    for number in range(1, 41, 2):
        cluster.ask(create(number, "t", nonce=number, shards=6))
        cluster.run_until(lambda: cluster.serves("t"))
        cluster.run(100)
        cluster.ask(m.DropTable(number + 1, "t"))
        cluster.run_until(lambda: not cluster.shards_of("t"))
    cluster.run(1_000)
    assert len(cluster.coordinator.reports.leading) <= len(cluster.map.shards)
    assert not cluster.coordinator.dispatcher.drops.deleted
