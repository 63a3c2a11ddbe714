"""An upgrade can be taken back until it is finished. Afterwards servers of the last release are refused."""

from itertools import count

import msgspec
import pytest

from tests.core.coordinator.fake_cluster import FakeCluster, serving_cluster
from tests.core.coordinator.lost_map import lose_map
from tests.core.coordinator.unfinished import unfinished_cluster
from zkv.core.coordinator.state.changeset import Changeset
from zkv.core.coordinator.state.state import CoordinatorState, encode
from zkv.core.message import Message
from zkv.core.protocol import messages as m
from zkv.core.protocol.settings import OLD_CLIENTS
from zkv.core.protocol.upgrades import FinishUpgrade, RequireNewClients
from zkv.core.protocol.versions import PROTOCOL_VERSION
from zkv.core.shardmap.messages import MapDelta, MapSnapshot, finished_in
from zkv.ids import NodeId

LAST = PROTOCOL_VERSION - 1
_numbers = count(100)


def reply_to(cluster: FakeCluster, kind: type[FinishUpgrade | RequireNewClients]) -> Message | None:
    cluster.ask(kind(number := next(_numbers)))
    cluster.run_until(lambda: cluster.answer_to(number) is not None)
    return cluster.answer_to(number)


def restart(cluster: FakeCluster, name: str, protocol: int) -> None:
    cluster.nodes[name].protocol, cluster.nodes[name].refused = protocol, ""
    cluster.restart(name)
    cluster.run(1_000)


def test_new_cluster_begins_as_finished() -> None:
    cluster = serving_cluster("n1", "n2", "n3")
    commands = len(cluster.commands)
    assert isinstance(reply_to(cluster, FinishUpgrade), m.AdminOk)
    assert (finished_in(cluster.map), len(cluster.commands)) == (PROTOCOL_VERSION, commands)


@pytest.mark.rule(28)
def test_node_that_has_gone_back_prevents_the_finish_also_while_it_is_down() -> None:
    cluster = unfinished_cluster("n1", "n2", "n3")
    restart(cluster, "n2", LAST)
    assert cluster.nodes["n2"].registered
    cluster.kill("n2")
    for _ in ("this leader", "the next one"):
        refusal = reply_to(cluster, FinishUpgrade)
        assert isinstance(refusal, m.AdminError)
        assert refusal.what.startswith(f"node n2 has not stated protocol {PROTOCOL_VERSION}")
        cluster.start_coordinator()
        cluster.run(1_000)
    assert {type(command.delta) for command in cluster.commands} == {MapDelta}
    restart(cluster, "n2", PROTOCOL_VERSION)
    assert isinstance(reply_to(cluster, FinishUpgrade), m.AdminOk)


@pytest.mark.rule(28)
def test_node_that_was_down_at_the_finish_returns_only_with_this_release() -> None:
    cluster = unfinished_cluster("n1", "n2", "n3")
    cluster.kill("n3")
    assert isinstance(reply_to(cluster, FinishUpgrade), m.AdminOk)
    cluster.start_coordinator()
    restart(cluster, "n3", LAST)
    assert f"the upgrade of the cluster to protocol {PROTOCOL_VERSION} is finished" in cluster.nodes["n3"].refused
    restart(cluster, "n3", PROTOCOL_VERSION)
    assert cluster.nodes["n3"].follower.map.finished == PROTOCOL_VERSION


@pytest.mark.rule(28)
@pytest.mark.parametrize("finished", [0, PROTOCOL_VERSION])
def test_recovered_map_keeps_the_finished_protocol(finished: int) -> None:
    cluster = (serving_cluster if finished else unfinished_cluster)("n1", "n2", "n3")
    lose_map(cluster)
    cluster.run_until(lambda: cluster.state.map.version > 0)
    assert CoordinatorState.load(cluster.rows).map.finished == finished


@pytest.mark.rule(28)
def test_only_a_client_of_the_last_release_gets_the_map_without_the_finished_protocol() -> None:
    cluster = serving_cluster("n1", "n2", "n3")
    for number in (1, m.READS_FINISHED + 1):
        cluster.ask(m.MapRequest(number))
    old, new = (cluster.answer_to(number).map for number in (1, m.READS_FINISHED + 1))
    assert (finished_in(new), new.shards) == (PROTOCOL_VERSION, old.shards)
    assert msgspec.msgpack.decode(encode(old), type=MapSnapshot) == old


def test_finish_ends_the_unfinished_upgrade_to_the_last_release_too() -> None:
    cluster = unfinished_cluster("n1", "n2", "n3")
    changeset = Changeset(cluster.state)
    changeset.choose(OLD_CLIENTS, True)
    cluster.state.apply(changeset.command())
    assert isinstance(reply_to(cluster, RequireNewClients), m.AdminError)
    reply_to(cluster, FinishUpgrade)
    assert isinstance(reply_to(cluster, RequireNewClients), m.AdminOk)


def test_replicas_move_to_a_node_of_the_last_release() -> None:
    cluster = unfinished_cluster("n1", "n2", "n3")
    cluster.join("n4", protocol=LAST)
    cluster.run(1_000)
    cluster.ask(m.ChangeNode(4, NodeId("n1"), "drain"))
    cluster.run_until(lambda: not cluster.state.map.shards_on(NodeId("n1")), 60_000)
    assert cluster.state.map.shards_on(NodeId("n4"))
