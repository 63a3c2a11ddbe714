"""The client's map: kept current by broadcasts, repaired after signs of a missed change, never polled."""

from collections.abc import Callable

import msgspec
import pytest

from tests.core.client.fake_cluster import FakeCluster
from tests.core.client.fake_shards import REPLY_LOST, Fault
from zkv import errors
from zkv.core.client import admin
from zkv.core.client import operations as ops
from zkv.core.client.request import Request
from zkv.core.protocol.messages import Hello, MapRequest, Welcome
from zkv.core.protocol.versions import PROTOCOL_VERSION
from zkv.core.shard.commands import EFFECT_NONE, Reason, Rejected, WriteGroup
from zkv.core.shard.request_groups import Group, GroupReply
from zkv.core.shardmap.messages import MapDelta, NodeState, Partitioner

TOO_NEW = PROTOCOL_VERSION + 2


@pytest.fixture
def cluster() -> FakeCluster:
    """The client has its map and its connections."""
    cluster = FakeCluster(shards=3)
    cluster.result(ops.get("warm"))
    cluster.run(for_ms=10)
    cluster.sent.clear()
    return cluster


def test_broadcast_change_needs_no_map_request(cluster: FakeCluster) -> None:
    cluster.set_leader(1, "n3")
    cluster.run(for_ms=500)
    cluster.result(ops.put(cluster.key_in(1), b"v"))
    assert [address for address, _ in cluster.groups()] == ["n3:1"]
    assert cluster.count(MapRequest) == 0


def test_reply_with_newer_version_causes_one_map_request(cluster: FakeCluster) -> None:
    cluster.broadcasting = False
    cluster.set_leader(1, "n3")
    other = cluster.key_in(2)
    cluster.result(ops.put(other, b"v"))  # its reply shows that the map is stale
    cluster.run(for_ms=60)
    assert [address for address, message in cluster.sent if isinstance(message, MapRequest)] == ["n2:1"]
    cluster.result(ops.put(cluster.key_in(1), b"v"))
    assert cluster.groups()[-1][0] == "n3:1"
    cluster.run(for_ms=60_000)
    assert cluster.count(MapRequest) == 1


def test_late_broadcast_prevents_map_request(cluster: FakeCluster) -> None:
    cluster.broadcasting = False
    cluster.set_leader(1, "n3")
    late = MapDelta(1, cluster.version, shards=(cluster.shards[1].info,))  # type: ignore[index]
    cluster.result(ops.put(cluster.key_in(2), b"v"))
    cluster.run(for_ms=40)
    cluster.router.on_broadcast(late, cluster.now_ms)
    cluster.run(for_ms=1_000)
    assert cluster.count(MapRequest) == 0


def test_redirect_with_descriptor_is_followed_at_once(cluster: FakeCluster) -> None:
    cluster.broadcasting = False
    cluster.set_leader(1, "n3")
    began_ms = cluster.now_ms
    cluster.result(ops.put(cluster.key_in(1), b"v"))
    assert [address for address, _ in cluster.groups()] == ["n1:1", "n3:1"]
    assert cluster.now_ms - began_ms <= 4


def test_broadcast_gap_is_closed_before_later_delta(cluster: FakeCluster) -> None:
    cluster.broadcasting = False
    cluster.set_leader(1, "n3")
    cluster.broadcasting = True
    cluster.set_leader(2, "n3")  # this delta does not connect to the client's map
    cluster.run(for_ms=5)
    shard_map = cluster.router.map_cache.map
    assert shard_map is not None
    assert shard_map.version == 1
    assert shard_map.shards[2].term == 1  # type: ignore[index]
    cluster.run(for_ms=100)
    healed = cluster.router.map_cache.map
    assert healed is not None
    assert healed.version == 3
    assert healed.shards[1].term == healed.shards[2].term == 2  # type: ignore[index]
    assert cluster.count(MapRequest) == 1


def test_beacon_reveals_missed_change(cluster: FakeCluster) -> None:
    cluster.broadcasting = False
    cluster.set_leader(1, "n3")
    cluster.beacon()
    cluster.run(for_ms=100)
    shard_map = cluster.router.map_cache.map
    assert shard_map is not None
    assert shard_map.version == 2


def test_beacon_of_known_version_causes_no_request(cluster: FakeCluster) -> None:
    for _ in range(50):
        cluster.beacon()
        cluster.run(for_ms=1_000)
    assert cluster.sent == []


def test_split_regroups_writes_with_same_numbers() -> None:
    cluster = FakeCluster(partitioner=Partitioner.RANGE, splits=(b"k50",))
    cluster.result(ops.get("warm"))
    keys = [b"k%02d" % number for number in range(50, 100)]
    cluster.broadcasting = False
    cluster.split(2, b"k75")
    outcome = cluster.result(ops.mput(dict.fromkeys(keys, b"v")))
    assert isinstance(outcome, dict)
    assert list(outcome) == keys
    sent = {
        (group.first + place, operation.key)
        for _, group in cluster.groups()
        for place, operation in enumerate(group.operations)
    }
    assert len(sent) == 50  # each key had one number in all groups
    assert len(cluster.effects) == 50
    assert not any(group.retry for _, group in cluster.groups())


def test_split_after_lost_reply_applies_writes_once() -> None:
    cluster = FakeCluster(partitioner=Partitioner.RANGE, splits=(b"k50",))
    cluster.result(ops.get("warm"))
    cluster.run(for_ms=10)
    keys = [b"k%02d" % number for number in range(50, 100)]
    lost = [True]

    def fault(address: str, group: Group) -> str | None:
        if isinstance(group, WriteGroup) and lost and lost.pop():
            return REPLY_LOST
        return None

    cluster.fault = fault
    call = cluster.ask(ops.mput(dict.fromkeys(keys, b"v")))
    cluster.run(for_ms=10)
    assert len(cluster.effects) == 50
    cluster.split(2, b"k75")
    cluster.run(call)
    assert isinstance(call.outcome, dict)
    assert len(cluster.effects) == 50
    assert all(group.retry for _, group in cluster.groups()[1:])


def test_writes_waiting_for_window_follow_split() -> None:
    cluster = FakeCluster(partitioner=Partitioner.RANGE, splits=(b"k50",))
    cluster.result(ops.get("warm"))
    cluster.run(for_ms=10)
    calls = [cluster.ask(ops.put(b"k%04d" % (5_000 + number), b"v")) for number in range(4_500)]
    cluster.run(for_ms=0)
    cluster.split(2, b"k7")
    cluster.run(*calls)
    assert all(isinstance(call.outcome, int) for call in calls)
    assert len(cluster.effects) == 4_500


def test_unknown_table_causes_one_map_request(cluster: FakeCluster) -> None:
    calls = [cluster.ask(ops.get("k", table="absent")) for _ in range(10)]
    cluster.run(*calls)
    assert {type(call.outcome) for call in calls} == {errors.NoSuchTable}
    assert cluster.count(MapRequest) == 1


def test_early_client_waits_for_first_table() -> None:
    cluster = FakeCluster()
    tables, shards = cluster.tables, cluster.shards
    cluster.tables, cluster.shards = {}, {}
    early, impatient = cluster.ask(ops.put("k", "v")), cluster.ask(ops.put("k", "v"), timeout_ms=500)
    cluster.run(impatient)
    assert isinstance(impatient.outcome, errors.Unavailable)
    assert "the cluster has no table" in str(impatient.outcome)
    cluster.shards = shards
    infos = tuple(shard.info for shard in shards.values())
    cluster.publish(MapDelta(1, 2, tables=tuple(tables.values()), shards=infos))
    cluster.run(early)
    assert early.outcome == 1


def test_table_created_by_other_client_is_found(cluster: FakeCluster) -> None:
    cluster.broadcasting = False
    table = msgspec.structs.replace(cluster.tables["default"], table=9, name="new")
    info = msgspec.structs.replace(cluster.shards[1].info, shard=9, table=9, start=b"", end=b"")  # type: ignore[index]
    cluster.change(info, publish=False)
    cluster.publish(MapDelta(1, 2, tables=(table,), shards=(info,)))
    assert cluster.result(ops.put("k", "v", table="new")) == 1


def test_dropped_table_leaves_effect_of_sent_write_unknown(cluster: FakeCluster) -> None:
    key = cluster.key_in(1)
    cluster.silent.add("n1:1")
    sent = cluster.ask(ops.put(key, b"v"))
    cluster.run(for_ms=10)
    gone = tuple(cluster.shards)
    cluster.publish(MapDelta(1, 2, dropped_tables=(cluster.tables["default"].table,), dropped_shards=gone))
    unsent = cluster.ask(ops.put(b"any", b"v"))
    cluster.run(sent, unsent)
    assert isinstance(sent.outcome, errors.NoSuchTable)
    assert isinstance(unsent.outcome, errors.NoSuchTable)
    assert (sent.outcome.effect, unsent.outcome.effect) == ("unknown", "none")


def test_unreachable_addresses_are_named_in_error() -> None:
    cluster = FakeCluster(given=("x:1", "y:1"))
    error = cluster.result(ops.put("k", "v"), timeout_ms=1_000)
    assert isinstance(error, errors.Unavailable)
    assert error.effect == "none"
    assert "x:1, y:1" in str(error)


def test_dead_address_beside_live_one_is_ignored() -> None:
    cluster = FakeCluster(given=("x:1", "n3:1"))
    assert cluster.result(ops.put("k", "v")) == 1


def test_writes_with_known_map_need_no_coordinator(cluster: FakeCluster) -> None:
    cluster.kill("c:1")
    keys = [cluster.key_in(shard) for shard in (1, 2, 3)]
    cluster.kill("n1:1")
    cluster.set_leader(1, "n2", publish=False)
    assert cluster.result(ops.mput(dict.fromkeys(keys, b"v"))) == dict.fromkeys(keys, 1)


@pytest.mark.parametrize(
    "asked",
    [lambda: ops.get("k"), admin.shard_map, admin.status, lambda: admin.create_table("new", 5)],
    ids=["get", "map", "status", "create a table"],
)
def test_request_to_incompatible_peer_fails_at_once(
    asked: Callable[[], Request[object]],
) -> None:
    cluster = FakeCluster(given=("n1:1",))
    cluster.silent.add("n1:1")
    call = cluster.ask(asked())
    cluster.run(for_ms=5)
    cluster.reply("n1:1", Welcome(0, TOO_NEW, 77, "n1", "node", 1))
    cluster.run(call, for_ms=10)
    assert isinstance(call.outcome, errors.ProtocolError)
    assert call.outcome.effect == "none"


@pytest.mark.parametrize(
    ("welcome", "said"),
    [
        (
            Welcome(0, TOO_NEW, 77, "n1", "node", 1),
            f"n1:1 speaks protocol {TOO_NEW}, this client {PROTOCOL_VERSION}: more than one version apart",
        ),
        (
            Welcome(0, TOO_NEW, 0, "c", "coordinator", 1),
            f"n1:1 speaks protocol {TOO_NEW}, this client {PROTOCOL_VERSION}",
        ),
    ],
)
def test_incompatible_peer_is_named_in_protocol_error(welcome: Welcome, said: str) -> None:
    cluster = FakeCluster(given=("n1:1",))
    cluster.silent.add("n1:1")
    call = cluster.ask(ops.put("k", "v"))
    cluster.run(for_ms=5)
    cluster.reply("n1:1", welcome)
    cluster.run(call, for_ms=10)
    assert isinstance(call.outcome, errors.ProtocolError)
    assert said in str(call.outcome)


def test_node_one_version_ahead_gets_requests(cluster: FakeCluster) -> None:
    cluster.reply("n1:1", Welcome(0, PROTOCOL_VERSION + 1, 77, "n1", "node", 1))
    cluster.run(for_ms=5)
    cluster.set_leader(1, "n1")
    cluster.result(ops.mput({b"k%d" % number: b"v" for number in range(50)}))
    assert "n1:1" in {address for address, _ in cluster.groups()}


@pytest.mark.parametrize(
    ("protocol", "id_of_cluster"), [(TOO_NEW, 77), (PROTOCOL_VERSION, 99)], ids=["too far ahead", "of another cluster"]
)
def test_incompatible_node_gets_no_requests(cluster: FakeCluster, protocol: int, id_of_cluster: int) -> None:
    cluster.reply("n1:1", Welcome(0, protocol, id_of_cluster, "n1", "node", 1))
    cluster.run(for_ms=5)
    cluster.set_leader(1, "n2")
    cluster.result(ops.mput({b"k%d" % number: b"v" for number in range(50)}))
    assert "n1:1" not in {address for address, _ in cluster.groups()}


def test_recreated_cluster_is_protocol_error() -> None:
    cluster = FakeCluster(shards=3)
    cluster.result(ops.get("warm"))
    cluster.run(for_ms=10)
    for address in ("c:1", "n1:1", "n2:1", "n3:1"):
        cluster.reply(address, Welcome(0, PROTOCOL_VERSION, 99, "n9", "node", 1))
    cluster.run(for_ms=5)
    error = cluster.result(ops.put("k", "v"), timeout_ms=500)
    assert isinstance(error, errors.ProtocolError)
    assert "n1:1 belongs to another cluster" in str(error)
    assert error.effect == "none"


def foreign(*addresses: str) -> Fault:
    """Nodes of another cluster listen at these addresses."""

    def fault(address: str, group: Group) -> GroupReply | None:
        if address not in addresses:
            return None
        return Rejected(group.id, Reason.WRONG_CLUSTER, EFFECT_NONE, "this node belongs to another cluster")

    return fault


def test_address_taken_by_other_cluster_is_avoided(cluster: FakeCluster) -> None:
    cluster.fault = foreign("n1:1")
    key = cluster.key_in(1)
    call = cluster.ask(ops.put(key, b"v"))
    cluster.run(for_ms=50)
    cluster.set_leader(1, "n2")
    cluster.run(call)
    assert call.outcome == 1
    assert [address for address, _ in cluster.groups()].count("n1:1") == 1, "the address gets no more requests"


def test_addresses_all_taken_by_other_cluster_fail_at_once() -> None:
    cluster = FakeCluster(shards=3, given=("n1:1",), direct=False)
    cluster.result(ops.get("warm"))
    cluster.reply("c:1", Welcome(0, PROTOCOL_VERSION, 99, "n9", "coordinator", 1))
    cluster.run(for_ms=5)
    cluster.fault = foreign("n1:1", "n2:1", "n3:1")
    began = cluster.now_ms
    error = cluster.result(ops.put("k", "v"), timeout_ms=5_000)
    assert isinstance(error, errors.ProtocolError)
    assert "another cluster" in str(error)
    assert error.effect == "none"
    assert cluster.now_ms - began < 100


def test_replying_node_marked_down_is_used(cluster: FakeCluster) -> None:
    cluster.set_node_state("n1", NodeState.DOWN)
    cluster.run(for_ms=10)
    cluster.set_leader(2, "n3")  # a later change of the map, in which the node is still marked as down
    cluster.run(for_ms=10)
    cluster.sent.clear()
    cluster.result(ops.put(cluster.key_in(1), b"v"))
    assert [address for address, _ in cluster.groups()] == ["n1:1"]


def test_nodes_marked_down_get_hello_in_sorted_order() -> None:
    cluster = FakeCluster(nodes=6)
    cluster.result(ops.get(cluster.key_in(1)))
    cluster.sent.clear()
    down = tuple(msgspec.structs.replace(node, state=NodeState.DOWN) for node in cluster.nodes.values())
    cluster.publish(MapDelta(1, cluster.version + 1, nodes=down))
    cluster.run(for_ms=20)
    greeted = [address for address, message in cluster.sent if isinstance(message, Hello)]
    assert greeted == sorted(node.address for node in down)


def move_nodes_without_broadcast(cluster: FakeCluster) -> None:
    cluster.broadcasting = False
    for name, info in list(cluster.nodes.items()):
        cluster.kill(info.address)
        cluster.names[f"{name}:2"] = name
        cluster.publish(MapDelta(1, cluster.version + 1, nodes=(msgspec.structs.replace(info, address=f"{name}:2"),)))


def test_request_finds_moved_nodes_without_broadcasts(cluster: FakeCluster) -> None:
    move_nodes_without_broadcast(cluster)
    assert cluster.result(ops.increment("count")) == 1
    assert cluster.count(MapRequest) == 1


def test_status_finds_moved_nodes_without_broadcasts(cluster: FakeCluster) -> None:
    move_nodes_without_broadcast(cluster)
    for _ in range(2):
        cluster.run(for_ms=1_000)
        status = cluster.result(admin.status())
    assert all(status[name] is not None for name in cluster.nodes)


def test_outage_of_all_nodes_costs_the_coordinator_one_greeting_a_second(cluster: FakeCluster) -> None:
    for info in cluster.nodes.values():
        cluster.kill(info.address)
    cluster.run(*[cluster.ask(ops.get(f"k{number}"), timeout_ms=5_000) for number in range(100)])
    cluster.run(for_ms=60_000)
    assert cluster.count(Hello) == len(cluster.sent) <= 5


def test_moved_nodes_are_found_beside_a_silent_coordinator() -> None:
    cluster = FakeCluster(given=("c:2", "c:1"))
    cluster.followers["c:2"] = "c:1"
    cluster.result(ops.get("warm"))
    cluster.router.endpoints.coordinators.redirected("c:1", "c:2")
    cluster.silent.add("c:2")
    move_nodes_without_broadcast(cluster)
    assert cluster.result(ops.increment("count")) == 1


def test_admin_command_without_a_coordinator_gets_the_map_from_a_node(cluster: FakeCluster) -> None:
    cluster.broadcasting = False
    cluster.set_leader(1, "n3")
    cluster.kill("c:1")
    cluster.result(admin.drop_table("default"))
    assert cluster.router.map_cache.map.version == cluster.version


def test_status_reveals_missed_change(cluster: FakeCluster) -> None:
    cluster.broadcasting = False
    cluster.set_leader(1, "n3")
    for _ in range(2):
        cluster.result(admin.status())
        cluster.run(for_ms=1_000)
    assert cluster.router.map_cache.map.version == cluster.version
