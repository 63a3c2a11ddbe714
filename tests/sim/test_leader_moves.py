"""A leader transfer pauses writes only for its flushes, whenever the load begins. All times are simulated."""

from random import Random

import pytest

from tests.sim.group_cluster import GroupCluster
from zkv import limits
from zkv.core.client import admin
from zkv.core.client import operations as op
from zkv.core.raft.replica import Role
from zkv.errors import ZkvError
from zkv.lab.sim.environment import row_loader
from zkv.lab.sim.environment.world import MS, SECOND

pytestmark = pytest.mark.slow


class Moves(GroupCluster):
    def __post_init__(self) -> None:
        super().__post_init__()
        self.ask(admin.change_settings(balance=False))
        self.shard = min(self.map.shards)

    def ask(self, request: object) -> object:
        results: list[object] = []
        self.client.send_admin(request, 4_000, results.append)
        self.wait_until(lambda: bool(results))
        return results[0]

    def nodes(self, role: Role) -> list[str]:
        return [node.name for node in self.cluster.nodes if node.host.hosted[self.shard].replica.role is role]

    def begin_move(self, target: str) -> None:
        self.client.send_admin(admin.transfer_leadership(self.shard, target), 60_000, self.results.append)

    def write(self) -> object:
        return self.ask(op.mput({str(number): "v" for number in range(30)}, table="default"))

    def write_ms(self) -> int:
        began_us = self.world.now_us
        assert not isinstance(self.write(), ZkvError)
        return (self.world.now_us - began_us) // MS


@pytest.mark.interpreted
def test_no_write_waits_for_an_election_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(row_loader, "_STALLED", 0)
    site, rng = Moves(), Random(1)

    def idle() -> None:
        near_hibernation_ms = limits.HIBERNATE_AFTER_MS + rng.randrange(-100, 300)
        site.run_for(rng.choice([0, rng.randrange(10), 250, near_hibernation_ms]))

    for moved in range(200):
        idle()
        site.begin_move(rng.choice(site.nodes(Role.FOLLOWER)))
        idle()
        pauses_ms = [site.write_ms()]
        while len(site.results) == moved:
            pauses_ms.append(site.write_ms())
        assert max(pauses_ms) < limits.ELECTION_MS_MIN // 2
    assert site.results == [None] * 200


def test_disks_that_stall_during_a_transfer_leave_no_leader_until_they_continue() -> None:
    site = Moves()
    site.write()
    site.begin_move(site.nodes(Role.FOLLOWER)[0])
    while not site.nodes(Role.CANDIDATE):
        site.world.run(site.world.now_us + 20)
    for node in site.cluster.nodes:
        node.machine.speed.flush_us = 10 * SECOND
    site.wait_until(lambda: not site.nodes(Role.LEADER))
    assert "the shard has no leader" in str(site.write().results)
    for node in site.cluster.nodes:
        node.machine.speed.flush_us = 500
    site.wait_until(lambda: bool(site.nodes(Role.LEADER)), 20)
    assert not isinstance(site.write(), ZkvError)
