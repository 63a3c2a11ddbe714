"""The placement driver from outside: published map versions, commands and replies, with fake nodes."""

from collections import Counter

import msgspec
import pytest

from tests.core.coordinator.fake_cluster import CLIENT, HASH, FakeCluster, create, serving_cluster, status_of
from zkv.core.coordinator.state.state import Counters, MapCommand, decode_command
from zkv.core.protocol import messages as m
from zkv.core.protocol.versions import PROTOCOL_VERSION
from zkv.core.shard.commands import EFFECT_NONE, EFFECT_UNKNOWN
from zkv.core.shard.descriptor import ShardState
from zkv.core.shardmap.messages import MapDelta, MapVersion, NodeState
from zkv.ids import NodeId, ReplicaId

# Start ----------------------------------------------------------------------------------------------------------------


def test_first_command_sets_cluster_id_and_answers_early_clients() -> None:
    cluster = FakeCluster()
    cluster.coordinator.receive(CLIENT, m.Hello(1, 2, 0))
    assert cluster.coordinator.outbox() == []
    cluster.turn()
    assert cluster.commands[0].delta.version == 1
    cluster_id = cluster.commands[0].cluster
    assert 0 < cluster_id < 2**63
    assert cluster.answers == [m.Welcome(1, PROTOCOL_VERSION, cluster_id, "coordinator", "coordinator", 1)]


def test_three_nodes_get_default_table_at_once() -> None:
    cluster = FakeCluster("n1", "n2", "n3")
    assert cluster.run_until(lambda: cluster.serves("default")) <= 500
    table = cluster.state.map.table("default")
    assert table is not None
    assert (table.table, table.partitioner, table.replicas) == (1, HASH, 3)
    shards = cluster.shards_of("default")
    assert len(shards) == 12
    assert {info.state for info in shards} == {ShardState.ACTIVE}
    assert Counter(info.membership.voters[0].node for info in shards) == {"n1": 4, "n2": 4, "n3": 4}
    assert all(len({member.node for member in info.membership.voters}) == 3 for info in shards)
    replicas = [member.replica for info in shards for member in info.membership.voters]
    assert sorted(replicas) == list(range(1, 37))


@pytest.mark.parametrize("names", [("n1",), ("n1", "n2")], ids=["one node", "two nodes"])
def test_fewer_nodes_get_default_table_after_three_seconds(names: tuple[str, ...]) -> None:
    cluster = FakeCluster(*names)
    took = cluster.run_until(lambda: bool(cluster.shards_of("default")))
    assert 3_000 <= took <= 3_300
    assert {len(info.membership.voters) for info in cluster.shards_of("default")} == {len(names)}


def test_cluster_without_nodes_gets_no_table() -> None:
    cluster = FakeCluster()
    cluster.run(10_000)
    assert cluster.map.tables == ()
    assert len(cluster.commands) == 1


def test_dropped_default_table_is_not_recreated() -> None:
    cluster = serving_cluster()
    cluster.ask(m.DropTable(1, "default"))
    cluster.run_until(lambda: cluster.answer_to(1) is not None)
    cluster.run(5_000)
    cluster.start_coordinator()
    cluster.run(5_000)
    assert cluster.map.tables == ()


# Reports -------------------------------------------------------------------------------------------------------------


def test_simultaneous_leader_changes_share_one_delta() -> None:
    cluster = serving_cluster()
    cluster.run(1_000)
    led = [info.shard for info in cluster.map.shards if info.leader_member() and info.leader_member().node == "n1"]  # type: ignore[union-attr]
    before = len(cluster.commands)
    cluster.kill("n1")
    cluster.run_until(lambda: "n1" not in leader_counts(cluster))
    (command,) = [one for one in cluster.commands[before:] if one.delta.shards]
    assert [info.shard for info in command.delta.shards] == led


def test_old_leader_report_does_not_revert_map() -> None:
    cluster = serving_cluster()
    shard = cluster.shards_of("default")[0]
    old = m.ShardReport(ReplicaId(shard.leader), shard, is_leader=True, applied=1, rows=-1, bytes=-1)
    leader = shard.leader_member()
    assert leader is not None
    cluster.kill(leader.node)
    cluster.run_until(lambda: cluster.state.map.shards[shard.shard].term > shard.term and cluster.serves("default"))
    cluster.run(2_000)
    moved = cluster.state.map.shards[shard.shard]
    assert moved.leader != shard.leader
    cluster.restart(leader.node)
    cluster.run(200)
    version = cluster.state.map.version
    cluster.coordinator.receive(
        cluster.nodes[leader.node].source, m.NodeHeartbeat(leader.node, leader.incarnation, 999, (old,))
    )
    cluster.run(200)
    assert cluster.state.map.shards[shard.shard] == moved
    assert cluster.state.map.version == version


def test_report_without_leader_hides_no_leader() -> None:
    cluster = serving_cluster()
    shard = cluster.shards_of("default")[0]
    descriptor = msgspec.structs.replace(shard, leader=ReplicaId(0), term=shard.term + 5)
    report = m.ShardReport(ReplicaId(shard.leader), descriptor, is_leader=False, applied=1, rows=-1, bytes=-1)
    node = cluster.nodes["n1"]
    cluster.coordinator.receive(node.source, m.NodeHeartbeat(NodeId("n1"), node.incarnation, 999, (report,)))
    cluster.turn()
    assert cluster.state.map.shards[shard.shard] == shard


# Log and subscribers --------------------------------------------------------------------------------------------------


def test_one_command_is_in_progress_and_published_after_apply() -> None:
    cluster = FakeCluster("n1")
    cluster.turn()
    cluster.coordinator.broadcasts()
    cluster.coordinator.receive(b"x", m.Register(NodeId("n7"), 5, 0, "n7:1", "", 1.0, PROTOCOL_VERSION, ()))
    payloads = cluster.coordinator.propose()
    assert len(payloads) == 1
    cluster.coordinator.receive(b"y", m.Register(NodeId("n8"), 6, 0, "n8:1", "", 1.0, PROTOCOL_VERSION, ()))
    assert cluster.coordinator.propose() == []
    assert cluster.coordinator.broadcasts() == []
    assert [message for source, message in cluster.coordinator.outbox() if source == b"x"] == []


def test_versions_have_no_gaps_and_followers_converge() -> None:
    cluster = serving_cluster()
    cluster.ask(create(1, "t"))
    cluster.kill("n1")
    cluster.run(3_000)
    cluster.wipe("n1")
    cluster.run(5_000)
    cluster.start_coordinator()
    cluster.run(3_000)
    assert [command.delta.version for command in cluster.commands] == list(range(1, len(cluster.commands) + 1))
    for node in cluster.nodes.values():
        assert node.follower.map is not None
        assert node.follower.map.snapshot() == cluster.map
        assert not node.follower.wants_snapshot


def test_idle_cluster_gets_one_beacon_a_second() -> None:
    cluster = serving_cluster()
    cluster.run(15_000)
    version, commands = cluster.state.map.version, len(cluster.commands)
    received = []
    for _ in range(100):
        cluster.now_ms += 50
        cluster.coordinator.tick(cluster.now_ms)
        for node in cluster.nodes.values():
            cluster.coordinator.receive(node.source, m.NodeHeartbeat(NodeId(node.name), node.incarnation, 1))
        assert cluster.coordinator.propose() == []
        received += cluster.coordinator.broadcasts()
    assert received == [MapVersion(cluster.map.incarnation, version)] * 5
    assert len(cluster.commands) == commands


def test_new_subscriber_gets_version_at_once() -> None:
    cluster = serving_cluster()
    cluster.coordinator.broadcast_version()
    assert cluster.coordinator.broadcasts() == [MapVersion(cluster.map.incarnation, cluster.map.version)]


def test_restarted_coordinator_keeps_cluster_and_version() -> None:
    cluster = serving_cluster()
    before = cluster.map
    cluster.start_coordinator()
    assert cluster.map == before
    cluster.run(3_000)
    assert all(node.registered for node in cluster.nodes.values())
    assert cluster.map == before
    assert {NodeState.UP} == {node.state for node in cluster.map.nodes}


def test_overtaken_command_has_no_effect_and_is_retried() -> None:
    cluster = FakeCluster("n1", "n2", "n3")
    cluster.turn()
    cluster.coordinator.receive(b"x", m.Register(NodeId("n7"), 5, 0, "n7:1", "", 1.0, PROTOCOL_VERSION, ()))
    (payload,) = cluster.coordinator.propose()
    foreign = MapCommand(MapDelta(cluster.map.incarnation, cluster.map.version + 1), cluster.state.counters)
    cluster.coordinator.applied(foreign, cluster.state.apply(foreign))
    assert cluster.coordinator.propose() == []
    late = decode_command(payload)
    assert not cluster.state.apply(late)
    cluster.coordinator.applied(late, took_effect=False)
    cluster.turn()
    assert NodeId("n7") in cluster.state.map.nodes


def test_former_leader_fails_pending_requests() -> None:
    cluster = serving_cluster()
    cluster.on_order = lambda node, order: not isinstance(order, m.CreateReplica)
    cluster.ask(create(1, "t"))
    cluster.coordinator.stop_leading()
    cluster.sent.clear()
    cluster.run(2_000)
    answer = cluster.answer_to(1)
    assert isinstance(answer, m.AdminError)
    assert (answer.error, answer.effect) == ("Unavailable", EFFECT_UNKNOWN)
    assert cluster.sent == []
    cluster.ask(create(2, "u"))
    answer = cluster.answer_to(2)
    assert isinstance(answer, m.AdminError)
    assert (answer.error, answer.effect) == ("Unavailable", EFFECT_NONE)


# Leaders -------------------------------------------------------------------------------------------------------------


def leader_counts(cluster: FakeCluster) -> Counter[str]:
    return Counter(leader.node for info in cluster.map.shards if (leader := info.leader_member()) is not None)


def test_leaders_spread_evenly_after_failures() -> None:
    cluster = serving_cluster()
    for name in ("n2", "n3"):
        cluster.kill(name)
        cluster.run(2_000)
        cluster.restart(name)
        cluster.run(500)
    assert max(leader_counts(cluster).values()) >= 6
    cluster.sent.clear()
    cluster.run(9_000)
    assert [order for _, order in cluster.sent if isinstance(order, m.TransferLeader)] == []
    cluster.run(20_000)
    assert max(leader_counts(cluster).values()) <= 5
    settled = leader_counts(cluster)
    cluster.sent.clear()
    cluster.run(20_000)
    assert leader_counts(cluster) == settled
    assert [order for _, order in cluster.sent if isinstance(order, m.TransferLeader)] == []


def test_leader_balancing_can_be_disabled() -> None:
    cluster = serving_cluster()
    cluster.coordinator.leader_scheduler.enabled = False
    for name in ("n2", "n3"):
        cluster.kill(name)
        cluster.run(2_000)
        cluster.restart(name)
    uneven = leader_counts(cluster)
    cluster.run(60_000)
    assert leader_counts(cluster) == uneven


# Status ---------------------------------------------------------------------------------------------------------------


def test_status_lists_nodes_shards_and_operators() -> None:
    cluster = serving_cluster()
    cluster.kill("n2")
    cluster.run(2_000)
    figures = status_of(cluster)
    assert [(node["node"], node["state"]) for node in figures["nodes"]] == [("n1", "up"), ("n2", "down"), ("n3", "up")]
    assert figures["below_replicas"] == list(range(1, 13))
    assert figures["operators"] == []
    assert figures["map_version"] == cluster.state.map.version
    cluster.wipe("n2")
    cluster.run_until(lambda: bool(cluster.state.operators))
    rows = status_of(cluster)["operators"]
    assert len(rows) == 12
    assert {(row["kind"], row["on"]) for row in rows} == {("replace-replica", "n2")}


def test_map_requests_are_counted_and_nodes_send_none() -> None:
    cluster = serving_cluster()
    cluster.run(10_000)
    assert status_of(cluster)["map_requests"] == 0
    cluster.ask(m.MapRequest(0))
    assert cluster.answer_to(0) == m.MapAnswer(0, cluster.map)
    assert status_of(cluster)["map_requests"] == 1


def test_id_counters_never_fall() -> None:
    cluster = serving_cluster()
    cluster.wipe("n1")
    cluster.run(5_000)
    seen = Counters()
    for command in cluster.commands:
        counters = command.counters
        assert counters.table >= seen.table
        assert counters.shard >= seen.shard
        assert counters.replica >= seen.replica
        assert counters.operator >= seen.operator
        seen = counters
    given = [voter.replica for info in cluster.map.shards for voter in info.membership.voters]
    assert max(given) < seen.replica
