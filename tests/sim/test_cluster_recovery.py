"""`zkv recover cluster` in the simulator (rule 84)."""

import pytest
from msgspec import convert
from msgspec.structs import replace

from tests.sim.lost_machines import Machines
from zkv.cli.cluster.last_resort import require_no_merge
from zkv.core.client import admin, operations
from zkv.core.coordinator.recovery.plan import plan_recovery
from zkv.core.node.given_up_directories import GivenUpError
from zkv.core.protocol.cluster_recovery import RecoverCluster, RecoveryNotice
from zkv.core.protocol.messages import AdminError, RecoverShard
from zkv.core.raft.messages import EntryKind
from zkv.core.raft.replica import Role
from zkv.errors import NotPossible
from zkv.lab.sim.environment.network import both_ways
from zkv.monitoring.process_status import NodeStatus

pytestmark = pytest.mark.slow


def lose_two(site: Machines) -> None:
    site.put("a")
    site.run_for(300)
    site.kill(site.machines(1, 2))


def test_two_machines_are_replaced_under_their_names_twice() -> None:
    site = Machines()
    site.put("a")
    for lost in (site.machines(1, 2), site.machines(2, 3)):
        site.run_for(300)
        site.kill(lost)
        site.start_empty(lost)
        site.recover()
        site.until(site.is_whole)
        assert site.has("a")


def test_two_machines_are_replaced_under_new_names() -> None:
    site = Machines()
    lose_two(site)
    for _ in range(2):
        site.cluster.add_coordinator().start()
        site.cluster.add_node().start()
    site.recover()
    site.until(site.is_whole)
    assert sorted(site.leader.core.state.map.nodes) == ["node3", "node4", "node5"]
    assert site.has("a")


@pytest.mark.parametrize("after_ms", [0, 100, 3_500])
def test_recovery_is_repeated_after_a_power_cut(after_ms: int) -> None:
    site = Machines()
    lose_two(site)
    site.start_empty(site.machines(1, 2))
    site.run_for(2_000)
    site.step()
    site.run_for(after_ms)
    site.step()
    site.kill(site.cluster.servers())
    site.cluster.start()
    site.recover()
    site.until(site.is_whole)
    assert site.has("a")


@pytest.mark.rule(84)
def test_two_machines_that_return_together_are_kept_out() -> None:
    site = Machines()
    lose_two(site)
    site.recover()
    site.put("b")
    old = site.machines(1, 2)
    links = [link for one in old for link in both_ways(one.name, ["coordinator3"])]
    site.cluster.network.cut(links, "drop")
    site.nodes[2].node.notices.is_due = lambda *sender: False  # as if its notices were lost
    replicas = [one.replica for one in site.nodes[2].node.host.hosted.values()]
    terms = [replica.term for replica in replicas]
    for _ in range(3):  # their elections raise their terms
        site.kill(old)
        for server in old:
            server.start()
        site.run_for(4_000)
    assert [replica.term for replica in replicas] == terms
    assert any(one.leads[0] for one in site.coordinators[:2]), "they have a majority of the old group"
    survivor = site.nodes[2].node
    assert all(one.replica.role is Role.LEADER for one in survivor.host.hosted.values())
    assert not survivor.follower.wants_snapshot
    assert survivor.follower.map.version == site.leader.map_version
    assert site.has("b")
    site.cluster.network.repair_all()
    site.until(lambda: not any(one.alive for one in site.nodes[:2]))
    assert [one.core.hosted for one in site.coordinators[:2]] == [None, None]
    assert site.has("a", "b")


@pytest.mark.rule(84, cases=["node3"])
@pytest.mark.parametrize("reached", ["node3", "coordinator3", "coordinator4"])
def test_returning_nodes_stop_for_good_if_they_reach_any_recovered_process(reached: str) -> None:
    site = Machines(coordinators=4)
    lose_two(site)
    site.recover()
    site.until(lambda: len(site.leader.core.hosted.replica.membership.voters) == 2)
    old = site.nodes[:2]
    for node in old:
        site.cluster.network.cut(
            both_ways(node.name, sorted({"node3", "coordinator3", "coordinator4"} - {reached})), "drop"
        )
        node.start()
    site.until(lambda: not any(node.alive for node in old))
    assert all("recovered without" in node.machine.data_dir.start_error for node in old)
    if reached == "node3":
        assert not any(one.replica.role is Role.LEADER for node in old for one in node.host.hosted.values())
    assert site.has("a")


def test_old_directories_stop_although_only_shards_were_recovered() -> None:
    site = Machines(coordinators=1)
    site.run_for(3_000)
    old = {node: node.machine.data_dir for node in site.nodes[:2]}
    site.kill(list(old))
    site.start_empty(list(old))
    site.run_for(5_000)
    assert site.plan().order is None
    site.recover()
    site.kill([*old, site.leader])
    for node, directory in old.items():
        node.machine.data_dir = directory
        node.start()
    site.until(lambda: all(node.broken for node in old))


def test_notice_from_an_older_map_stops_no_new_node() -> None:
    node = Machines(nodes=1, coordinators=1).nodes[0].node
    notice = RecoveryNotice(node.cluster, node.follower.map.version, 0, dict.fromkeys(node.host.hosted, 1))
    node.from_coordinator(replace(notice, version=notice.version - 1))
    node.from_coordinator(replace(notice, cluster=node.cluster + 1))
    with pytest.raises(GivenUpError):
        node.from_coordinator(notice)


def test_nodes_that_were_cut_off_stop_although_the_map_still_names_them() -> None:
    site = Machines()
    site.call(admin.create_table("single", 2, replicas=1, shards=6))
    site.cut_off(site.machines(1, 2))
    site.recover()
    site.cluster.network.repair_all()
    site.until(lambda: not any(one.alive for one in site.nodes[:2]))
    assert len(site.leader.core.state.map.nodes) == 3


def test_client_that_reaches_both_sides_writes_to_the_recovered_one() -> None:
    site = Machines()
    site.cut_off(site.machines(1, 2))
    site.call(admin.set_gathering(is_on=False))  # the client now knows the leader of that side
    site.recover()
    site.put("b")
    site.kill(site.machines(1, 2))
    assert site.has("b")


def test_plan_says_since_when_a_lagging_survivor_lacks_writes() -> None:
    site = Machines()
    site.put("a")
    (info,) = site.shards()
    site.lag_on_node3(info, EntryKind.BATCH)
    site.run_for(500)
    site.put("b")
    site.run_for(5_000)
    site.kill(site.machines(1, 2))
    (source,) = [one for one in site.plan().shards if one.info.shard == info.shard]
    assert 5_000 <= source.copy.complete_ms_ago < 7_000


def test_old_directory_does_not_take_the_place_of_its_replacement() -> None:
    site = Machines()
    node, old = site.nodes[0], site.nodes[0].machine.data_dir
    lose_two(site)
    site.start_empty(site.machines(1, 2))
    site.recover()
    node.kill()
    node.machine.data_dir = old
    node.start()
    site.until(lambda: not node.alive)
    assert site.leader.core.state.map.nodes[node.name].incarnation != old.incarnation


def test_nodes_add_what_an_outdated_coordinator_lacks() -> None:
    site = Machines()
    site.coordinators[2].kill()
    site.call(admin.create_table("later", 2, replicas=3, shards=1))
    site.call(admin.split_table("t", "m"))
    site.call(admin.set_gathering(is_on=False))
    site.put("z")
    site.put("b", "later")
    lose_two(site)
    site.coordinators[2].start()
    site.recover()
    assert site.has("a", "z")
    assert site.has("b", table="later")
    assert not site.leader.core.state.chosen["gathers"]


@pytest.mark.parametrize("change", [admin.split_table("t", "x"), admin.merge_shards("t", "m")], ids=["split", "merge"])
@pytest.mark.parametrize("after_ms", [2, 6, 12, 60])
def test_machines_are_lost_during_a_change_of_ranges(change: object, after_ms: int) -> None:
    site = Machines(after_ms)
    site.call(admin.split_table("t", "m"))
    site.put("a")
    site.put("z")
    site.run_for(300)
    site.client.send_admin(change, 500, lambda result: None)
    site.run_for(after_ms)
    site.kill(site.machines(1, 2))
    site.recover()
    assert site.has("a", "z")
    site.put("y")


def merge_beside_a_lagging_node(target_lacks: EntryKind, *, is_source_frozen: bool) -> Machines:
    """Merge two shards on the first two machines, and lose these."""
    site = Machines()
    site.call(admin.split_table("t", "m"))
    site.put("a")
    site.put("z")
    site.run_for(500)
    target, source = site.shards()
    site.lag_on_node3(target, target_lacks)
    if not is_source_frozen:
        site.lag_on_node3(source, EntryKind.FREEZE)
    site.coordinators[2].kill()
    site.client.send_admin(admin.merge_shards("t", "m"), 5_000, lambda result: None)
    site.until(lambda: site.nodes[0].host.hosted[target.shard].descriptor.end == b"")
    site.client.crash()
    site.kill(site.coordinators[:2])
    site.run_for(1_000)
    site.kill(site.nodes[:2])
    site.coordinators[2].start()
    site.client.start()
    return site


@pytest.mark.parametrize("target_lacks", [EntryKind.ABSORB, EntryKind.MERGE], ids=["beginning", "outcome"])
def test_frozen_source_keeps_its_rows_if_the_target_lags(target_lacks: EntryKind) -> None:
    site = merge_beside_a_lagging_node(target_lacks, is_source_frozen=True)
    site.recover()
    assert site.has("a", "z")
    site.put("y")


@pytest.mark.rule(23)
def test_source_takes_no_write_that_its_target_would_replace() -> None:
    site = merge_beside_a_lagging_node(EntryKind.MERGE, is_source_frozen=False)
    site.run_for(2_000)
    site.step()
    site.run_for(5_000)
    plan = site.plan()
    status = convert({"shards": site.nodes[2].node.figures()["shards"]}, NodeStatus)
    with pytest.raises(NotPossible, match="is being merged"):  # the check of `zkv recover shard`
        require_no_merge(plan.map, [status], site.shards()[1])
    for source in [one for one in plan.next_shards if one.info.start == b"m"]:  # the command is interrupted after this
        site.ask(plan.address, RecoverShard(1, source.info.shard, source.node))
    results: list[object] = []
    site.client.send_admin(operations.put("y", "v", table="t"), 30_000, results.append)
    site.recover()
    site.until(lambda: results)
    assert len(site.shards()) == 1
    assert site.has("a", "y", "z")


def test_damaged_copy_that_has_lost_a_split_is_used() -> None:
    site = Machines(nodes=1, coordinators=1)
    site.put("a")
    site.call(admin.split_table("t", "m"))
    site.until(lambda: len(site.shards()) == 2)
    left = site.shards()[0]
    replica, address, surveys = left.membership.voters[0].replica, site.nodes[0].address, site.surveys()
    survey, earlier = surveys[address], replace(left, end=b"", range_version=left.range_version - 1)
    reports = [replace(one, info=earlier) if one.replica == replica else one for one in survey.register.reports]
    copies = survey.copies | {replica: replace(survey.copies[replica], is_sound=False)}
    surveys[address] = replace(survey, register=replace(survey.register, reports=tuple(reports)), copies=copies)
    plan = plan_recovery(surveys)
    assert ([one.info.shard for one in plan.shards], plan.without_copy) == ([left.shard], [])


def test_split_that_the_surviving_node_has_missed_is_taken_back() -> None:
    site = Machines()
    site.put("z")
    site.run_for(300)
    site.nodes[2].kill()
    site.call(admin.split_table("t", "m"))
    site.put("a")
    site.kill(site.nodes[:2])
    site.nodes[2].start()
    site.recover()
    site.until(lambda: len(site.leader.core.hosted.replica.membership.voters) == 3)
    assert site.has("z")
    assert not site.has("a")


def test_longest_log_of_two_survivors_continues() -> None:
    site = Machines(nodes=5, coordinators=5)
    site.call(admin.create_table("five", 2, replicas=5, shards=1))
    site.nodes[3].kill()
    site.put("a", "five")
    site.run_for(300)
    site.kill(site.machines(1, 2, 3))
    site.run_for(2_000)
    site.nodes[3].start()
    site.recover()
    site.until(lambda: len(site.leader.core.hosted.replica.membership.voters) == 2)
    assert site.has("a", table="five")


def test_all_coordinators_and_two_nodes_are_lost() -> None:
    site = Machines()
    lose_two(site)
    site.coordinators[2].kill()
    site.start_empty([*site.machines(1, 2), site.coordinators[2]])
    site.recover()
    site.until(site.is_whole)
    assert site.has("a")


def test_one_missing_machine_needs_no_recovery_and_a_follower_refuses_one() -> None:
    site = Machines()
    site.kill(site.machines(1))
    site.run_for(3_000)
    plan = site.plan()
    assert (plan.order, plan.shards, plan.without_copy) == (None, [], [])
    follower = next(one for one in site.coordinators[1:] if not one.leads[0])
    assert isinstance(site.ask(follower.address, RecoverCluster(1, plan.map.cluster, 1, (), ())), AdminError)


def test_plan_names_a_shard_whose_only_sound_copy_does_not_lead() -> None:
    site = Machines()
    site.run_for(500)
    site.kill(site.nodes)
    site.cluster.start()
    surveys = site.surveys()  # before any election
    assert not plan_recovery(surveys).unrepaired
    for node in site.nodes[:2]:
        copies = surveys[node.address].copies
        copies.update({replica: replace(copy, is_sound=False) for replica, copy in copies.items()})
    plan = plan_recovery(surveys)
    assert (plan.shards, {one.node for one in plan.unrepaired}) == ([], {"node3"})


def test_settings_survive_a_power_cut_with_the_loss_of_the_map() -> None:
    site = Machines(coordinators=1)
    site.call(admin.create_table("borders", 2, partitioner="range", replicas=3, splits=["m"]))
    for request in (admin.set_scrub(5, 7), admin.set_split_size(2**24), admin.set_election_time(0.8)):
        site.call(request)
    site.call(admin.set_quota(["t"], 10**9, None))
    before = site.leader.core.state
    site.run_for(500)
    site.kill(site.nodes)
    site.cluster.lose_map()
    site.cluster.start()
    site.until(lambda: site.leader.map_version)
    after = site.leader.core.state
    assert after.chosen == before.chosen != {}
    assert after.settings[after.map.table("borders").table].splits == (b"m",)
    assert after.quotas.tables == before.quotas.tables


def test_name_of_a_new_table_survives_although_its_broadcast_is_lost() -> None:
    site = Machines(coordinators=1)
    site.leader.broadcast = lambda messages: None
    site.client.send_admin(admin.create_table("new", 2, replicas=3, shards=1), 5_000, lambda result: None)
    replicas = len(site.leader.core.state.map.shards)
    site.until(lambda: all(len(one.node.host.hosted) > replicas for one in site.nodes))
    site.client.crash()
    site.kill(site.nodes)
    site.cluster.lose_map()
    site.cluster.start()
    site.until(lambda: site.leader.map_version)
    assert site.leader.core.state.map.table("new") is not None
