"""Each shard enforces the role of the cluster before a change of the role is answered (rule 120)."""

import pytest

from tests.sim.lost_machines import Machines
from zkv.core.client import admin, operations, roles
from zkv.core.client.request import WRITE, AtomicRequest
from zkv.core.protocol.quotas import WhenFull
from zkv.core.protocol.roles import ApplyRole, Progress, RoleKind
from zkv.core.shard.atomic_batch import RaiseClock
from zkv.core.shard.roles import ShardRole
from zkv.errors import NotPossible, NotServing, Timeout
from zkv.lab.sim.crossed import matrix
from zkv.lab.sim.crossed.roles import ROLES
from zkv.lab.sim.environment.network import both_ways
from zkv.lab.sim.plan import Plan
from zkv.lab.sim.run import simulate

STANDBY, SWITCHED, SERVING = RoleKind.STANDBY, RoleKind.SWITCHED, RoleKind.SERVING


def outcome(site: Machines, request: object, timeout_ms: int = 5_000) -> object:
    results: list[object] = []
    site.client.send_admin(request, timeout_ms, results.append)
    site.until(lambda: results)
    return results[0]


def is_refused(site: Machines, request: object) -> bool:
    return type(outcome(site, request)) is NotServing


def change(site: Machines, kind: RoleKind) -> int:
    epoch = site.call(roles.role()).epoch
    return site.call(roles.change_role(kind, epoch, 1 + site.world.now_us, source=7)).epoch


def follow(site: Machines) -> int:
    epoch = change(site, STANDBY)
    site.call(roles.act_as_follower(epoch))
    return epoch


def promote(site: Machines) -> None:
    change(site, SERVING)
    site.call(roles.act_as_follower(0))


def small() -> Machines:
    return Machines(nodes=1, coordinators=1)


@pytest.mark.rule(120)
def test_only_the_current_follower_uses_a_standby() -> None:
    site = small()
    site.put("a")
    first, second = follow(site), follow(site)
    site.call(admin.create_table("new", 2, replicas=1))
    site.put("b", "new")
    for epoch in (0, first):
        site.call(roles.act_as_follower(epoch))
        assert is_refused(site, operations.put("a", "late", table="t"))
        assert is_refused(site, operations.get("b", table="new"))
        assert is_refused(site, operations.get("b", table="missing"))
        assert is_refused(site, admin.drop_table("t"))
        assert is_refused(site, roles.report(Progress("late")))
    site.call(roles.act_as_follower(second))
    site.call(roles.report(Progress("p1", 5)))
    change(site, SERVING)
    assert is_refused(site, operations.put("a", "late", table="t"))
    site.call(roles.act_as_follower(0))
    assert site.has("a")
    assert site.call(roles.role())[:4] == (SERVING, second + 1, 7, Progress("p1", 5))


def test_a_switched_cluster_serves_only_reads_until_the_switch_is_undone() -> None:
    site = small()
    site.put("a")
    epoch = change(site, SWITCHED)
    assert all(one.machine.role.epoch == epoch for one in site.nodes[0].host.hosted.values())
    assert change(site, SWITCHED) == epoch
    assert site.has("a")
    assert is_refused(site, operations.put("b", "v", table="t"))
    assert is_refused(site, admin.set_quota(["t"], 1, None))
    assert type(outcome(site, roles.change_role(SERVING, epoch - 1, 5))) is NotPossible
    change(site, SERVING)
    site.put("b")


@pytest.mark.slow
def test_only_the_follower_moves_the_clocks_of_a_standby() -> None:
    site = small()
    follow(site)
    for key, ttl_s in (("short", 2), ("long", 5)):
        site.call(operations.put(key, "v", table="t", ttl_s=ttl_s))
    site.run_for(30_000)
    site.call(admin.split_table("t", "m"))
    assert type(outcome(site, admin.merge_shards("t", "m"))) is NotPossible
    assert site.has("short", "long")
    for key in (b"short", b"long") * 2:
        assert (
            site.call(AtomicRequest(WRITE, "t", -1, (RaiseClock(key, 3_000),), lambda found, _: found, 50)) is not None
        )
    assert not site.has("short")
    site.run_for(30_000)
    promote(site)
    site.run_for(1_800)
    assert site.has("long")
    site.run_for(1_300)
    assert not site.has("long")


@pytest.mark.slow
def test_a_quota_of_a_standby_neither_evicts_nor_refuses() -> None:
    site = small()
    follow(site)
    keys = [f"key{number}" for number in range(20)]
    site.call(admin.create_table("u", 2, replicas=1))
    site.call(admin.set_quota(["t"], 10, WhenFull.REFUSE))
    site.call(admin.set_quota(["u"], 10, WhenFull.EVICT))
    for key in keys:
        site.put(key)
        site.put(key, "u")
        site.run_for(300)
    assert site.has(*keys, table="u")
    promote(site)
    site.run_for(5_000)
    assert not site.has(*keys, table="u")


@pytest.mark.rule(120)
def test_a_write_behind_the_role_in_the_log_is_refused() -> None:
    site = small()
    site.put("a")
    (info,), (node,), results = site.shards(), site.nodes, []
    node.node.service.roles.order(ApplyRole(info.shard, ShardRole(1, SWITCHED)))
    node.wake()
    site.client.send_admin(operations.put("b", "v", table="t"), 1_000, results.append)
    site.until(lambda: results)
    assert type(results[0]) is NotServing


@pytest.mark.rule(120)
def test_a_switch_is_not_answered_while_a_leader_without_coordinators_can_write() -> None:
    site = small()
    links = both_ways(site.leader.name, [site.nodes[0].name])
    site.cluster.network.cut(links, "drop")
    assert type(outcome(site, roles.change_role(SWITCHED, 0, 1), 5_000)) is Timeout
    site.put("a")
    site.cluster.network.repair(links)
    change(site, SWITCHED)
    assert is_refused(site, operations.put("a", "late", table="t"))


@pytest.mark.slow
def test_the_role_outlasts_the_loss_of_all_coordinators() -> None:
    site = Machines(coordinators=1)
    epoch = follow(site)
    site.kill(site.coordinators)
    site.start_empty(site.coordinators)
    site.run_for(10_000)
    assert site.call(roles.role())[:3] == (STANDBY, epoch, 7)
    site.put("a")


@pytest.mark.slow
@pytest.mark.parametrize("event", [matrix.LEADER_CHANGE, matrix.MERGE, matrix.MOVE, matrix.QUOTA])
def test_no_refused_client_changes_a_row_amid_faults(event: str) -> None:
    report = simulate(1, Plan(crossed=True, include=(ROLES, matrix.SPLIT, event)))
    assert report.failures == []
    assert all(report.outcomes[what] for what in ("writes", "refusals", "serving"))
