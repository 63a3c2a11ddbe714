"""Nodes keep their leaders on slow links, and send each byte about once."""

from collections.abc import Callable
from functools import partial

import pytest

from tests.sim.group_cluster import GroupCluster
from zkv.core.client import admin
from zkv.core.client import operations as op
from zkv.core.shard.descriptor import ShardDescriptor, leader_of
from zkv.errors import ZkvError
from zkv.testing.links.host_links import HostLink

pytestmark = pytest.mark.slow
MIB = 1024 * 1024


class SlowCluster(GroupCluster):
    """Has the tables `large` and `small`, with one shard each and the same leader, and a spare node."""

    def prepare(self, link: HostLink) -> None:
        self.call(admin.create_table("large", 1, replicas=3, shards=1, partitioner="range"))
        self.call(admin.create_table("small", 2, replicas=3, shards=1))
        self.wait_until(self.all_serve)
        self.source = leader_of(self.shard("large"))
        self.call(admin.transfer_leadership(self.shard("small").shard, self.source))
        self.spare = self.cluster.add_node()
        self.checkers.add(self.spare)
        self.spare.start()
        self.run_for(1_000)
        self.cluster.network.shape(link)
        self.run_for(2_000)

    def elections(self) -> int:
        """Leader transfers do not count."""
        return sum(server.host.lifecycle.gate.elections for server in self.cluster.servers())

    def shard(self, table: str) -> ShardDescriptor:
        return next(info for info in self.map.shards.values() if self.map.tables[info.table].name == table)

    def call(self, request: object) -> int:
        """Return the simulated ms until the request has succeeded."""
        results: list[object] = []
        began_us = self.world.now_us
        self.client.send_admin(request, 60_000, results.append)
        self.wait_until(lambda: bool(results), 61)
        assert not isinstance(results[0], ZkvError), results
        return (self.world.now_us - began_us) // 1_000

    def small_writes_until(self, condition: Callable[[], bool]) -> list[int]:
        times: list[int] = []
        while not condition():
            times.append(self.call(op.put(b"key", b"value", table="small")))
            assert sum(times) < 100_000
        return times

    def put_all(self, count: int, size: int) -> None:
        """Write values to `large`, and wait until its leader has received them."""
        for number in range(count):
            self.client.send_admin(op.put(b"%d" % number, bytes(size), table="large"), 60_000, self.results.append)
        self.run_for(10)
        self.wait_until(lambda: not self.cluster.network.queued_bytes("client", self.source, "router"), 30)

    def sent_to(self, node: str) -> int:
        return self.cluster.network.sent_bytes[self.source, node]

    def is_voter(self, node: str) -> bool:
        return node in [voter.node for voter in self.shard("large").membership.voters]


@pytest.mark.parametrize("link", [HostLink(150, 20), HostLink(30, 5), HostLink(2, 50)], ids=str)
def test_large_values_and_a_snapshot_delay_no_heartbeat_and_no_small_write(link: HostLink) -> None:
    group = SlowCluster()
    group.prepare(link)
    follower = next(voter.node for voter in group.shard("large").membership.voters if voter.node != group.source)
    group.put_all(4, MIB)
    times = group.small_writes_until(lambda: len(group.results) == 4)
    assert not [result for result in group.results if isinstance(result, ZkvError)]
    group.client.send_admin(admin.move_replica(group.shard("large").shard, follower, group.spare.name), 60_000, id)
    times += group.small_writes_until(partial(group.is_voter, group.spare.name))
    assert group.elections() == 0
    assert max(times) < 2 * link.round_trip_ms + MIB / (link.mbit * 125) / 2, "a small write has waited for a value"
    assert group.sent_to(follower) < 1.1 * 4 * MIB
    assert group.sent_to(group.spare.name) < 1.1 * 4 * MIB


def test_many_small_appends_cause_no_election() -> None:
    group = SlowCluster()
    group.prepare(HostLink(30, 5))
    for number in range(500):
        group.client.send_admin(op.put(b"%d" % number, bytes(3_000), table="large"), 60_000, group.results.append)
        group.run_for(5)
    group.wait_until(lambda: len(group.results) == 500, 60)
    assert not [result for result in group.results if isinstance(result, ZkvError)]
    assert group.elections() == 0


def test_writes_continue_after_connections_have_lost_pieces() -> None:
    group = SlowCluster()
    group.prepare(HostLink(30, 20))
    group.put_all(4, MIB)
    group.run_for(300)
    for node in group.cluster.nodes:
        group.cluster.network.break_link(group.source, node.name)
    group.small_writes_until(lambda: len(group.results) == 4)
    assert not [result for result in group.results if isinstance(result, ZkvError)]
    assert group.elections() == 0
    assert max(group.sent_to(node.name) for node in group.cluster.nodes) < 1.5 * 4 * MIB


def test_leader_that_fills_a_far_link_outlasts_the_repetition_of_lost_packets() -> None:
    group = SlowCluster()
    group.prepare(HostLink(150, 20))
    group.put_all(4, MIB)
    group.run_for(2_000)
    group.cluster.network.cut([(group.source, node.name) for node in group.cluster.nodes], "hold")
    group.run_for(1_100)
    group.cluster.network.repair_all()
    group.small_writes_until(lambda: len(group.results) == 4)
    assert group.elections() == 0


def test_operators_finish_at_a_distance() -> None:
    group = SlowCluster()
    group.prepare(HostLink(300, 20))
    group.put_all(8, 100_000)
    group.wait_until(lambda: len(group.results) == 8, 60)
    group.run_for(5_000)
    group.client.send_admin(admin.split_table("large", b"4"), 60_000, group.results.append)
    while len(group.results) == 8:
        group.client.send_admin(op.put(b"key", b"value", table="large"), 60_000, id)
        group.run_for(20)
    assert group.results[-1] is None
    group.call(admin.merge_shards("large", b"4"))
    other = next(voter.node for voter in group.shard("small").membership.voters if voter.node != group.source)
    group.call(admin.transfer_leadership(group.shard("small").shard, other))
    group.call(admin.create_table("new", 3, replicas=3, shards=2))
    group.call(admin.drop_table("large"))
    assert group.elections() == 0
