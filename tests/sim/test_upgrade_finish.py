"""The end of an upgrade reaches each process, whichever coordinator is killed at whichever moment."""

import pytest
from msgspec.structs import replace

from tests.core.coordinator.unfinished import founding_unfinished
from tests.sim.group_cluster import GroupCluster
from zkv.core.client import admin
from zkv.core.protocol.coordinator_group import CoordinatorHello
from zkv.core.protocol.frames import PeerFrame
from zkv.core.protocol.versions import PROTOCOL_VERSION
from zkv.core.raft.messages import VoteRequest
from zkv.ids import NodeId


def finished_by_process(group: GroupCluster) -> set[int]:
    maps = [one.core.state.map for one in group.cluster.coordinators]
    maps += [one.node.follower.map for one in group.cluster.nodes]
    return {one.finished for one in [*maps, group.client.router.map_cache.map] if one is not None}


@pytest.mark.rule(28, cases=["2"])
@pytest.mark.parametrize("kill_after_ms", [0, 1, 2, 3, 5])
def test_finish_survives_its_leader_and_reaches_a_node_that_was_down(kill_after_ms: int) -> None:
    with founding_unfinished():
        group = GroupCluster()
    group.run_for(1_000)
    assert finished_by_process(group) == {0}
    node, leader = group.cluster.nodes[0], group.leader
    node.kill(power=True)
    group.client.send_admin(admin.finish_upgrade(), 20_000, group.results.append)
    group.run_for(kill_after_ms)
    leader.kill(power=True)
    group.wait_until(lambda: group.results == [None], 20)
    assert group.client.router.map_cache.map.finished == PROTOCOL_VERSION
    leader.start()
    node.start()
    group.wait_until(lambda: finished_by_process(group) == {PROTOCOL_VERSION} and node.node.follower.map is not None)


@pytest.mark.rule(28)
@pytest.mark.parametrize("protocol", [PROTOCOL_VERSION - 1, PROTOCOL_VERSION])
def test_servers_of_a_finished_cluster_ignore_peers_of_the_last_release(protocol: int) -> None:
    group = GroupCluster()
    is_old, later_term = protocol < PROTOCOL_VERSION, 1_000
    node, core = group.cluster.nodes[0].node, group.leader.core
    frame = PeerFrame(
        node.cluster, NodeId(group.cluster.nodes[1].name), node.identity.incarnation, (), protocol=protocol
    )
    assert node.accepts(frame) is not is_old
    assert any("start it with the new release" in line for line in node.links.drain_events()) is is_old

    other, own = group.others(group.leader)[0].core, core.hosted.replica
    info, sender = other.peers.info, other.hosted.replica.id
    core.receive(b"x", CoordinatorHello(info.name, other.peers.incarnation, protocol, info, sender, (info,)))
    assert any("start it with the new release" in line for line in core.events()) is is_old
    vote = VoteRequest(core.hosted.shard, sender, own.id, later_term, 0, 0, False, True)
    core.receive(b"x", PeerFrame(0, info.name, core.peers.incarnation, (vote,), protocol=protocol))
    assert (own.term == later_term) is not is_old


@pytest.mark.rule(28)
def test_coordinator_that_has_gone_back_prevents_the_finish() -> None:
    with founding_unfinished():
        group = GroupCluster()
    core, follower = group.leader.core, group.others(group.leader)[0]
    hello = core.peers.known[NodeId(follower.name)]
    follower.kill(power=True)
    group.run_for(100)
    core.receive(b"x", replace(hello, protocol=PROTOCOL_VERSION - 1))
    group.client.send_admin(admin.finish_upgrade(), 5_000, group.results.append)
    group.wait_until(lambda: bool(group.results))
    assert f"coordinator {follower.name} has not stated protocol {PROTOCOL_VERSION}" in str(group.results[0])
    group.wait_until(lambda: core.state.protocol == PROTOCOL_VERSION - 1)
    assert core.state.map.finished == 0
