"""Staged tables replace the present ones together, or change nothing (rule 76)."""

import itertools

import msgspec
import pytest

from tests.core.coordinator.fake_cluster import RANGE, FakeCluster, Group, create, serving_cluster
from tests.core.coordinator.lost_map import lose_map
from zkv.core.coordinator.admin import switches
from zkv.core.coordinator.admin.first_versions import STAGING_GAP
from zkv.core.message import Message
from zkv.core.protocol import messages as m
from zkv.core.protocol.quotas import SetQuota
from zkv.core.protocol.staging import RenewStaging, StageTable, SwitchTables
from zkv.core.shard.commands import EFFECT_NONE, EFFECT_UNKNOWN
from zkv.core.shard.transactions.records import Participant
from zkv.core.staged_names import JOURNAL, Staged
from zkv.ids import TableId

pytestmark = pytest.mark.rule(76)

NUMBERS = itertools.count(100)
NAMES = ("orders", "redis-1")
LEASE_MS = 3_000


@pytest.fixture
def cluster(monkeypatch: pytest.MonkeyPatch) -> FakeCluster:
    monkeypatch.setattr(switches, "STAGING_LEASE_MS", LEASE_MS)
    cluster = serving_cluster()
    for name in NAMES:
        succeed(cluster, create(0, name, partitioner=RANGE))
    return cluster


def reply(cluster: FakeCluster, request: Message) -> Message:
    request = msgspec.structs.replace(request, id=next(NUMBERS))
    cluster.ask(request)
    cluster.run_until(lambda: cluster.answer_to(request.id) is not None)
    return cluster.answer_to(request.id)


def succeed(cluster: FakeCluster, request: Message) -> None:
    assert isinstance(answer := reply(cluster, request), m.AdminOk), answer


def tables(cluster: FakeCluster) -> dict[str, TableId]:
    return {name: info.table for name, info in cluster.state.map.tables_by_name.items() if name != "default"}


def stage(cluster: FakeCluster, restore: int = 1, highest: int = 0) -> SwitchTables:
    names = [Staged(restore, name).name for name in NAMES]
    for name in names:
        succeed(cluster, StageTable(0, restore, name, RANGE, 3, 0, (), highest))
    return SwitchTables(0, {name: tables(cluster)[name] for name in names}, highest)


def is_switched(cluster: FakeCluster, switch: SwitchTables) -> bool:
    return tables(cluster) == dict(zip(NAMES, switch.tables.values(), strict=True))


def commit(cluster: FakeCluster, participant: str = "default") -> Group:
    group = cluster.groups[cluster.shards_of("orders")[0].shard]
    group.awaited = (Participant(cluster.shards_of(participant)[0].table, b"", b""),)
    return group


def assert_refused(cluster: FakeCluster, switch: SwitchTables) -> None:
    before, refused = tables(cluster), reply(cluster, switch)
    assert (refused.error, refused.effect) == ("NotPossible", EFFECT_NONE)
    cluster.run(500)
    assert [tables(cluster)[name] for name in NAMES] == [before[name] for name in NAMES]


def test_repeated_switch_spares_a_later_table_whose_versions_rise_further(cluster: FakeCluster) -> None:
    switch = stage(cluster, highest=1 << 45)
    commit(cluster, "redis-1")  # no table needs this record
    succeed(cluster, switch)
    assert is_switched(cluster, switch)
    succeed(cluster, m.DropTable(0, "orders"))
    succeed(cluster, create(0, "orders", nonce=77))
    before = tables(cluster)
    succeed(cluster, switch)
    assert tables(cluster) == before
    assert cluster.shards_of("orders")[0].range_version > (1 << 45) + STAGING_GAP


@pytest.mark.parametrize("fault", [FakeCluster.start_coordinator, lose_map])
def test_switch_waits_for_a_commit_record_and_ends_without_its_client(cluster: FakeCluster, fault) -> None:
    before, switch, group = tables(cluster), stage(cluster), commit(cluster)
    waiting = reply(cluster, switch)
    assert (waiting.effect, "1 committed transaction" in waiting.what) == (EFFECT_UNKNOWN, True)
    assert reply(cluster, m.DropTable(0, Staged(1, "orders", is_complete=True).name)).error == "NotPossible"
    fault(cluster)
    cluster.run(2 * LEASE_MS)
    assert before.items() <= tables(cluster).items(), "a missing table would be read as empty"
    group.awaited = ()
    cluster.run_until(lambda: is_switched(cluster, switch))
    succeed(cluster, switch)


def test_name_without_an_old_table_is_not_given_away_during_the_switch(cluster: FakeCluster) -> None:
    succeed(cluster, m.DropTable(0, "redis-1"))
    commit(cluster)
    reply(cluster, stage(cluster))
    assert "a restore is replacing" in reply(cluster, create(0, "redis-1", nonce=77)).what


def test_tables_of_a_silent_restore_are_dropped(cluster: FakeCluster) -> None:
    before, switch = tables(cluster), stage(cluster)
    for _ in range(3):
        succeed(cluster, RenewStaging(0, Staged(1, "orders").name))
        cluster.run(LEASE_MS // 2)
    assert tables(cluster) == before | switch.tables
    cluster.run_until(lambda: tables(cluster) == before)
    assert_refused(cluster, switch)


@pytest.mark.parametrize("is_given_up", [False, True])
def test_journal_keeps_the_tables_of_its_restore_for_longer(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch, is_given_up: bool
) -> None:
    monkeypatch.setattr(switches, "JOURNAL_LEASE_MS", 3 * LEASE_MS)
    before, switch, journal = tables(cluster), stage(cluster), Staged(1, f"{JOURNAL}0").name
    succeed(cluster, StageTable(0, 1, journal, RANGE, 3, 0, (), 0))
    cluster.run(3 * LEASE_MS // 2)
    assert tables(cluster).keys() == {*before, *switch.tables, journal}
    if is_given_up:
        succeed(cluster, m.DropTable(0, journal))
    cluster.run(LEASE_MS // 2 if is_given_up else 2 * LEASE_MS)
    assert tables(cluster) == before


def test_recovered_map_keeps_tables_whose_switch_it_may_lack(cluster: FakeCluster) -> None:
    switch = stage(cluster)
    lose_map(cluster)
    cluster.run_until(lambda: cluster.serves("orders"))
    cluster.run(2 * LEASE_MS)
    succeed(cluster, switch)
    assert is_switched(cluster, switch)


def test_later_restore_ends_an_earlier_one(cluster: FakeCluster) -> None:
    first, second = stage(cluster, 1), stage(cluster, 2)
    assert_refused(cluster, first)
    succeed(cluster, second)
    assert is_switched(cluster, second)


def test_drop_of_a_staged_table_in_the_same_turn_prevents_the_switch(cluster: FakeCluster) -> None:
    switch = stage(cluster)
    cluster.coordinator.receive(b"other", m.DropTable(1, Staged(1, "orders").name))
    assert_refused(cluster, switch)


def test_switch_is_refused_if_the_old_versions_have_come_near(cluster: FakeCluster) -> None:
    assert_refused(cluster, msgspec.structs.replace(stage(cluster), highest_version=STAGING_GAP - 1))


@pytest.mark.parametrize("floor", [700, STAGING_GAP])
def test_table_that_is_created_again_during_the_load(cluster: FakeCluster, floor: int) -> None:
    switch, cluster.nodes["n1"].highest_version = stage(cluster), floor
    succeed(cluster, m.DropTable(0, "redis-1"))
    succeed(cluster, create(0, "redis-1", nonce=77))
    (succeed if floor < STAGING_GAP else assert_refused)(cluster, switch)


@pytest.mark.parametrize(("without", "left"), [((), ["default", "redis-1"]), (("default", "redis-1"), ["default"])])
def test_quotas_end_as_with_a_drop_or_on_request(cluster: FakeCluster, without, left) -> None:
    succeed(cluster, SetQuota(0, ("default", *NAMES), 500, None))
    succeed(cluster, msgspec.structs.replace(stage(cluster), without_quota=without))
    assert [quota.name for quota in cluster.state.quotas.tables] == left


def test_only_a_restore_gets_the_name_of_a_staged_table(cluster: FakeCluster) -> None:
    complete = Staged(1, "orders", is_complete=True).name
    for request in (create(0, Staged(1, "orders").name), create(0, complete), StageTable(0, 1, complete, RANGE, 3, 0)):
        assert reply(cluster, request).error == "InvalidRequest"


def test_damage_after_the_check_of_the_client_changes_nothing(cluster: FakeCluster) -> None:
    switch, before = stage(cluster), tables(cluster)
    cluster.damaged = {"n1", "n2"}
    cluster.run(1_000)
    refused = reply(cluster, switch)
    assert (refused.effect, "damaged on n1 and n2" in refused.what) == (EFFECT_NONE, True)
    assert tables(cluster) == before
    cluster.damaged = {"n1"}
    cluster.run(600)
    succeed(cluster, switch)
