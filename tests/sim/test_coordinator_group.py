"""Scripted tests of coordinator groups in a simulated cluster without random faults."""

import pytest

from tests.sim.group_cluster import GroupCluster
from zkv.core.client.admin import add_coordinator
from zkv.core.protocol import messages as m
from zkv.core.protocol.coordinator_group import NodeAddresses, NotLeader
from zkv.core.raft.replica import Role
from zkv.core.shard.descriptor import ShardState
from zkv.core.shardmap.messages import MapDelta, NodeState
from zkv.ids import NodeId
from zkv.lab.sim.environment.network import both_ways
from zkv.lab.sim.environment.world import SECOND


def test_new_leader_completes_table_creation() -> None:
    group = GroupCluster()
    group.create("young")
    while not any(info.state == ShardState.CREATING for info in group.map.shards.values()):
        assert not group.results
        group.run_for(1)
    killed = group.leader
    killed.kill(power=True)
    group.wait_until(lambda: group.results == [None], 15)
    group.wait_until(group.all_serve)
    assert not killed.alive
    assert group.map.table("young") is not None
    assert len(group.map.shards) == group.shards + 4, "the retried request creates no second table"


@pytest.mark.slow
def test_broadcasts_of_new_leader_have_no_gap() -> None:
    group = GroupCluster()
    versions = []
    for number in range(3):
        group.create(f"young{number}")
        killed = group.leader
        killed.kill(power=True)
        group.wait_until(lambda: group.created == len(group.results), 15)
        versions.append(group.map.version)
        group.start(killed)
    group.run_for(2_000)
    received = [message.version for _, _, message in group.received if isinstance(message, MapDelta)]
    assert received == sorted(received), "versions are published in order"
    assert set(received) == set(range(received[0], received[-1] + 1)), (
        "no version is missing; a new leader repeats the last one"
    )
    assert len({source for _, source, _ in group.received}) >= 2
    shard_map = group.client.router.map_cache.map
    assert shard_map is not None
    assert shard_map.snapshot() == group.map.snapshot()
    assert versions == sorted(set(versions))


def test_isolated_leader_publishes_nothing() -> None:
    group = GroupCluster()
    old = group.leader
    group.cluster.network.cut(both_ways(old.name, [other.name for other in group.others(old)]), "drop")
    group.wait_until(lambda: group.has_leader(old))
    since_us = group.world.now_us
    group.create("young")
    group.wait_until(lambda: group.results == [None], 15)
    group.wait_until(lambda: not old.core.leadership.leading)
    group.run_for(3_000)
    unexpected = [
        message for at_us, source, message in group.received if source == old.name and at_us > since_us + SECOND
    ]
    assert unexpected == [], "a deposed leader publishes nothing"
    assert old.map_version < group.map.version


def test_resumed_old_leader_publishes_nothing() -> None:
    group = GroupCluster()
    old = group.leader
    while not old.paused:  # a process does not pause within a turn
        old.pause()
    group.wait_until(lambda: group.has_leader(old))
    group.run_for(3_000)
    resumed_us = group.world.now_us
    old.resume()
    group.run_for(2_000)
    unexpected = [message for at_us, source, message in group.received if source == old.name and at_us >= resumed_us]
    assert unexpected == []
    assert not old.core.leadership.leading


def test_coordinator_with_lost_disk_never_votes() -> None:
    group = GroupCluster()
    leader = group.leader
    lost, other = group.others(leader)
    lost.kill()
    group.cluster.replace_data_dir(lost)
    leader.kill()
    lost.start()
    group.run_for(6_000)
    assert lost.core.hosted is None, "its old replica is lost for good (rule 1)"
    assert other.core.hosted is not None
    assert other.core.hosted.replica.role is not Role.LEADER, "one of three disks is not a majority"
    leader.start()
    group.wait_until(lambda: lost.core.hosted is not None and lost.core.hosted.machine is not None, 10)

    def has_three_members() -> bool:
        groups = [
            coordinator.core.hosted.replica.membership
            for coordinator in group.cluster.coordinators
            if coordinator.core.hosted
        ]
        return all(len(group.voters) == 3 and not group.learners for group in groups) and len(groups) == 3

    group.wait_until(has_three_members)
    assert lost.core.hosted is not None
    assert lost.core.hosted.replica.id > 100, "the new replica has an unused id"
    group.wait_until(lambda: lost.map_version == group.map.version)


@pytest.mark.slow
def test_failover_marks_no_node_down() -> None:
    group = GroupCluster()
    for _ in range(3):
        killed = group.leader
        killed.kill()
        group.wait_until(group.has_leader)
        group.run_for(5_000)
        group.start(killed)
    down = [
        node.node
        for _, _, message in group.received
        if isinstance(message, MapDelta)
        for node in message.nodes
        if node.state == NodeState.DOWN
    ]
    assert down == []


def test_follower_redirects_requests_to_leader() -> None:
    group = GroupCluster()
    leader = group.leader
    for follower in group.others(leader):
        follower.core.driver.received.clear()
        for request in (m.MapRequest(5), m.DropTable(6, "default"), m.NodeHeartbeat(NodeId("node1"), 1, 1)):
            follower.core.receive(b"x", request)
            answers = follower.core.turn().answers
            number = request.id if isinstance(request, m.DropTable) else 0
            assert answers[0] == (b"x", NotLeader(number, leader.address))
            assert [type(reply) for _, reply in answers[1:]] == [NodeAddresses] * isinstance(request, m.MapRequest)
        follower.core.receive(b"x", m.StatsRequest(7))
        assert isinstance(follower.core.turn().answers[0][1], m.StatusAnswer)


def test_stopping_leader_transfers_leadership() -> None:
    group = GroupCluster()
    leader = group.leader
    leader.stop()
    group.run_for(200)
    assert not leader.alive
    group.run_for(100)
    assert group.has_leader(leader), "an election would take twice as long"


@pytest.mark.slow
def test_leader_with_stalled_disk_is_replaced() -> None:
    group = GroupCluster()
    leader = group.leader
    leader.machine.speed.flush_us = 60 * SECOND
    group.create("young")
    group.wait_until(lambda: group.results == [None], 10)
    assert group.has_leader(leader)


def test_failed_transfer_keeps_leader() -> None:
    group = GroupCluster()
    leader = group.leader
    hosted = leader.core.hosted
    assert hosted is not None
    target_coordinator = group.others(leader)[0]
    (target,) = [voter.replica for voter in hosted.replica.membership.voters if voter.node == target_coordinator.name]
    # It replies, but does not catch up before the transfer times out.
    target_coordinator.machine.speed.flush_us = 3 * SECOND
    before = leader.leads
    group.create("old")
    group.run_for(30)
    assert leader.core.host.activate(hosted).transfer_leadership(target)
    group.run_for(1_000)
    group.wait_until(lambda: group.results == [None], 10)
    assert leader.leads == before


def test_addresses_are_published_with_change_of_group() -> None:
    group = GroupCluster()
    group.client.send_admin(add_coordinator("new", "10.0.0.9:7400", "10.0.0.9:7401"), 20_000, group.results.append)
    group.wait_until(lambda: len(group.cluster.coordinator.core.state.coordinators) == 4)
    group.run_for(5)
    assert "10.0.0.9:7401" in group.addresses[group.leader.name].publishers


def test_followers_publish_addresses_of_coordinators() -> None:
    group = GroupCluster()
    group.addresses.clear()
    group.run_for(2_000)
    assert group.addresses.keys() == {coordinator.name for coordinator in group.cluster.coordinators}
    assert {message.publishers for message in group.addresses.values()} == {group.map.publishers}
