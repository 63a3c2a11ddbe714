"""Leases stay safe while the election timeout changes (rule 78), and slow links can get a longer one."""

import pytest

from tests.sim.group_cluster import GroupCluster
from zkv.core.client import admin
from zkv.core.client import operations as op
from zkv.core.multiraft.election_time import ElectionTime
from zkv.core.protocol.messages import PromoteReplica
from zkv.core.raft.replica import Replica
from zkv.errors import InvalidRequest, ZkvError
from zkv.lab.sim.environment.network import both_ways
from zkv.lab.sim.processes.node import SimNode
from zkv.testing.links.host_links import HostLink


class Site(GroupCluster):
    def ask(self, request: object) -> None:
        results: list[object] = []
        self.client.send_admin(request, 60_000, results.append)
        self.wait_until(lambda: bool(results), 61)
        assert not isinstance(results[0], ZkvError), results

    def tune(self, seconds: int, nodes: list[SimNode]) -> None:
        self.ask(admin.set_election_time(seconds))
        self.wait_until(lambda: all(node.host.timing.promise_ms == seconds * 1_000 for node in nodes), 20)

    def replica(self, node: SimNode) -> Replica:
        return node.host.hosted[min(self.map.shards)].replica

    def by_role(self) -> list[SimNode]:
        return sorted(self.cluster.nodes, key=lambda node: self.replica(node).leader_state is None)

    def write(self) -> None:
        self.ask(op.mput({str(number): "v" for number in range(30)}, table="default"))

    def cut(self, node: SimNode, others: list) -> None:
        self.cluster.network.cut(both_ways(node.name, [one.name for one in others]), "drop")

    def elections(self) -> int:
        hosts = [node.host for node in self.cluster.nodes] + [one.core.host for one in self.cluster.coordinators]
        return sum(host.lifecycle.gate.elections for host in hosts)


@pytest.mark.rule(78, cases=["disagreement", "lowering", "restart"])
@pytest.mark.parametrize("event", ["nothing", "restart", "damage", "lowering", "disagreement"])
@pytest.mark.slow
def test_lease_ends_before_the_next_election(event: str) -> None:
    site = Site()
    site.ask(admin.change_settings(balance=False))
    leader, *followers = site.by_role()
    for node in followers if event == "disagreement" else ():
        site.cut(node, site.cluster.coordinators)
    site.tune(4, [leader] if event == "disagreement" else site.cluster.nodes)
    for _ in range(4):
        site.write()
        site.run_for(150)
    site.cut(leader, [*followers, *site.cluster.coordinators])
    old, now_ms = site.replica(leader), leader.host.now_ms
    assert old.holds_lease_at(now_ms + 2_500) == (event != "disagreement")
    assert now_ms < old.promise_lease() <= now_ms + 500
    if event == "lowering":
        site.ask(admin.set_election_time(0.6))
        site.wait_until(lambda: not any(node.host.timing.promise_ms for node in followers))
        assert [node.host.timing.election_ms for node in followers] == [4_000, 4_000]
    for node in followers if event in ("restart", "damage") else ():
        site.cut(node, site.cluster.coordinators)
        node.kill(power=True)
        node.machine.data_dir.unreadable = [(b"h", b"h\0")] if event == "damage" else []
        node.start()
    site.wait_until(lambda: any(site.replica(node).leader_state for node in followers), 15)
    assert not old.holds_lease_at(leader.host.now_ms)
    if event in ("lowering", "damage"):
        site.wait_until(lambda: all(node.host.timing.election_ms == 600 for node in followers))


def test_recovery_of_a_shard_waits_for_the_promise_of_its_replica() -> None:
    site = Site()
    site.tune(4, site.cluster.nodes)
    site.write()
    *lost, node = site.by_role()
    for other in lost:
        other.kill(power=True)
    replica, incarnation = site.replica(node), node.node.identity.incarnation
    for wait_ms, voters in ((2_000, 3), (3_000, 1)):
        site.run_for(wait_ms)
        node.node.from_coordinator(
            PromoteReplica(incarnation=incarnation, shard=replica.shard, replica=replica.id, version=99)
        )
        assert len(replica.membership.voters) == voters


def test_longer_promise_waits_for_its_flush() -> None:
    site = Site()
    host = site.cluster.nodes[0].host
    time = ElectionTime(host)
    time.change(2_000)
    host.engine_flush_begins()
    time.change(3_000)
    host.engine_flushed()
    assert (host.timing.election_ms, host.timing.promise_ms) == (3_000, 0)
    host.engine_flush_begins()
    host.engine_flushed()
    assert host.timing.promise_ms == 3_000


@pytest.mark.slow
def test_default_needs_no_election_at_300_ms() -> None:
    site = Site()
    site.ask(admin.create_table("ranges", 7, replicas=3, partitioner="range"))
    site.cluster.network.shape(HostLink(300, 100))
    before = site.elections()
    for number in range(6):
        site.write()
        site.ask(admin.split_table("ranges", str(number).encode()))
        leader, target, _ = site.by_role()
        term = site.replica(leader).term
        site.ask(admin.transfer_leadership(min(site.map.shards), target.name))
        site.run_for(3_000)
        assert site.replica(target).term == term + 1
    assert site.elections() == before


@pytest.mark.slow
@pytest.mark.parametrize("round_trip_ms", [450, 700, 1_000])
def test_cluster_that_starts_on_slow_links_gets_the_setting(round_trip_ms: int) -> None:
    site = Site()
    site.cluster.network.shape(HostLink(round_trip_ms, 100))
    for process in (*site.cluster.nodes, *site.cluster.coordinators):
        process.kill(power=True)
        process.start()
    site.tune(3, site.cluster.nodes)
    site.write()
    before = site.elections()
    for _ in range(3):
        site.run_for(4_000)
        site.write()
    assert site.elections() == before


@pytest.mark.parametrize("seconds", [0.5, 5.1, float("nan")])
def test_setting_has_bounds(seconds: float) -> None:
    with pytest.raises(InvalidRequest, match=r"from 0\.6 to 5 seconds"):
        admin.set_election_time(seconds)
