"""A replica with damaged rows keeps its log and its vote, serves nothing, and gets a snapshot (rule 77)."""

from itertools import count
from unittest.mock import Mock

import msgspec
import pytest
from msgspec.structs import replace

from tests.core.node.kept_logs import KeepingTrio, keeping_trio
from tests.core.node.only_replica import with_only_replica
from tests.core.node.requests import ME
from tests.core.node.three_nodes import CLIENT, CLUSTER, NAMES, RIGHT, SHARD
from zkv.backup import obstacles
from zkv.backup.staging import StagedTables
from zkv.core.access.rules import AccessPolicy
from zkv.core.multiraft.restart import LostStateError
from zkv.core.node.clients.user_access import LOGGED_OUT, NOT_LOGGED_IN
from zkv.core.node.repair import service
from zkv.core.node.turn_contract import Turn
from zkv.core.protocol import messages as m
from zkv.core.protocol.access_messages import PolicyAnswer, UserRequest
from zkv.core.protocol.frames import RequestFrame
from zkv.core.protocol.messages import PromoteReplica
from zkv.core.protocol.repairs import LogCopy, RepairMessage, RepairRequest
from zkv.core.raft.messages import AppendReply, LogBatch, Member, Membership
from zkv.core.shard.atomic_batch import AtomicBatch, AtomicGroup, RaiseVersion
from zkv.core.shard.commands import EFFECT_NONE, Reason, Rejected
from zkv.core.shard.key_layout import row_range
from zkv.core.shard.recovery import COUNTER_STEP, RECOVERY_STEP, UNKNOWN_VERSIONS
from zkv.core.shard.split import Split
from zkv.core.snapshot.messages import SnapshotBlock, SnapshotChunk
from zkv.errors import Unavailable
from zkv.ids import ReplicaId
from zkv.monitoring.process_status import ReplicaStatus
from zkv.storage.salvage import lose_ranges
from zkv.wire import codec

pytestmark = pytest.mark.rule(77)

ROWS = row_range(1, b"a2", b"a4")
COUNTERS = (b"a", b"b")
HIGH = 1 << 39


@pytest.fixture
def trio() -> KeepingTrio:
    cluster = KeepingTrio()
    cluster.write(5)
    cluster.pass_ms(50)
    return cluster


def damage(trio: KeepingTrio, name: str, lost: tuple[bytes, bytes] = ROWS, *, flushed: bool = True) -> None:
    machine = trio.machines[name]
    if not flushed:
        machine.rows.crash(0)
    second_copies = (b"z" + lost[0], b"z" + lost[1])
    lose_ranges(machine.rows, [lost, second_copies], machine.recovered())
    trio.crash(name)
    trio.tell_map(machine)


def damaged(trio: KeepingTrio, name: str) -> object:
    return trio.machines[name].node.figures()["damaged_shards"]


def wait_for_repair(trio: KeepingTrio, rows: int) -> None:
    def is_repaired() -> bool:
        first, *others = (sorted(row for _, row in trio.machines[name].rows.scan(b"r", b"s")) for name in NAMES)
        return len(first) == rows and others == [first, first] and not any(damaged(trio, name) for name in NAMES)

    trio.heal()
    trio.lost = lambda source, target, message: False
    trio.run(is_repaired, step_ms=20)


@pytest.mark.parametrize("has_checkpoint", [False, True])
@pytest.mark.parametrize(
    "lost", [ROWS, (b"a", b"b"), (b"d", b"e"), (b"p", b"q"), (b"s", b"t"), (b"t", b"u"), (b"", b"z")]
)
def test_lost_state_is_fetched(trio: KeepingTrio, lost: tuple[bytes, bytes], has_checkpoint: bool) -> None:
    if has_checkpoint:
        trio.restart(trio.third)
    before = trio.replica(trio.third)
    damage(trio, trio.third, lost)
    after = trio.replica(trio.third)
    assert (damaged(trio, trio.third), after.hard_state, after.last) == ([SHARD], before.hard_state, before.last)
    wait_for_repair(trio, 5)
    assert trio.machines[trio.third].node.figures()["replicas_repaired"] == 1


def test_lost_derived_data_and_map_damage_no_replica(trio: KeepingTrio) -> None:
    damage(trio, trio.third, (b"e", b"o"))
    assert damaged(trio, trio.third) == []
    assert trio.machines[trio.third].node.host.lifecycle.next_space == 2


def test_hibernating_followers_replace_their_damaged_leader(trio: KeepingTrio) -> None:
    trio.run(lambda: trio.replica(trio.first).is_hibernating, step_ms=20)
    damage(trio, trio.first)
    wait_for_repair(trio, 5)


def test_entries_acknowledged_during_the_snapshot_outlast_it(trio: KeepingTrio) -> None:
    damage(trio, trio.third)
    trio.lost = lambda source, target, message: isinstance(message, SnapshotChunk | SnapshotBlock)
    trio.run(lambda: trio.offers > 0)
    trio.isolate(trio.second)
    trio.write(3)
    assert not trio.replica(trio.first).transfer_leadership(trio.replica(trio.third).id)
    wait_for_repair(trio, 8)
    trio.crash(trio.third)
    assert trio.replica(trio.third).last == trio.replica(trio.first).last


def test_one_sound_replica_with_the_shortest_log_repairs_two(trio: KeepingTrio) -> None:
    trio.isolate(trio.first)
    trio.ask(trio.first, trio.put(b"never committed", 10))
    trio.run(lambda: trio.leads(trio.second) or trio.leads(trio.third))
    trio.write(3)
    damage(trio, trio.second)
    damage(trio, trio.third)
    wait_for_repair(trio, 8)


@pytest.mark.parametrize(("flushed", "shards"), [(True, [SHARD]), (False, [SHARD, RIGHT])])
def test_new_shard_is_damaged_only_if_its_split_is_unapplied(trio: KeepingTrio, flushed: bool, shards: list) -> None:
    trio.split(b"a5")
    trio.pass_ms(100)
    damage(trio, trio.third, flushed=flushed)
    assert damaged(trio, trio.third) == shards
    wait_for_repair(trio, 5)


def test_without_a_sound_copy_rows_stay_and_the_error_names_the_keys(trio: KeepingTrio) -> None:
    put, machine = trio.put(b"a", 1), trio.machines[trio.first]
    for name in NAMES:
        damage(trio, name)
    trio.pass_ms(6_000, 100)
    trio.restart(trio.first)
    (reply,) = trio.answer(trio.first, put)
    assert isinstance(reply, Rejected)
    assert reply.effect == EFFECT_NONE
    assert not machine.node.repairs.have_sound_copies()
    assert "table default is damaged in the keys between 'a2' and 'a4'" in reply.detail
    assert len(list(machine.rows.scan(b"r", b"s"))) == 3
    trio.run(lambda: not machine.node.service.grants.earlier.may_exist, step_ms=50)
    machine.node.from_coordinator(m.DropShard(1, SHARD, trio.replica(trio.first).id))
    trio.run(lambda: not damaged(trio, trio.first))
    assert not list(machine.rows.scan(b"r", b"t"))
    assert machine.node.registration.deleted_versions.highest >= 5


def test_waiting_replica_keeps_a_bounded_log(trio: KeepingTrio, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(service, "_UNAPPLIED_BYTES_MAX", 2_000)
    trio.lost = lambda source, target, message: isinstance(message, RepairRequest)
    damage(trio, trio.third)
    trio.write(3)
    trio.pass_ms(500)
    trio.write(3)
    assert trio.replica(trio.third).last.index == trio.replica(trio.first).last.index - 3
    wait_for_repair(trio, 11)


def test_write_during_a_repair_is_not_refused_as_disk_full(trio: KeepingTrio, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(service, "_UNAPPLIED_BYTES_MAX", 500)
    trio.lost = lambda source, target, message: isinstance(message, SnapshotChunk | SnapshotBlock)
    damage(trio, trio.second)
    damage(trio, trio.third)
    trio.write(1)
    trio.pass_ms(800)
    (reply,) = trio.answer(trio.first, trio.put(b"b", 1_000))
    assert isinstance(reply, Rejected)
    assert reply.reason == Reason.OVERLOADED


def test_split_in_the_logs_of_two_damaged_replicas_gets_a_leader(trio: KeepingTrio) -> None:
    voters = tuple(Member(ReplicaId(one.replica + 10), one.node, 1) for one in trio.info.membership.voters)
    trio.lost = lambda source, target, message: isinstance(message, AppendReply)
    order = m.SplitShard(SHARD, Split(b"a3", 1, 1, RIGHT, Membership(1, voters)))
    trio.machines[trio.first].node.from_coordinator(order)
    trio.run(lambda: all(trio.replica(name).has_pending_range_change for name in NAMES))
    trio.pass_ms(20)
    damage(trio, trio.second)
    damage(trio, trio.third)
    trio.lost = lambda source, target, message: False
    trio.run(lambda: not any(damaged(trio, name) for name in NAMES), step_ms=20)
    trio.run(lambda: any(trio.leads(name, RIGHT) for name in NAMES), step_ms=20)
    wait_for_repair(trio, 5)


def test_node_without_its_access_policy_expects_users_until_it_is_told(trio: KeepingTrio) -> None:
    damage(trio, trio.third, (b"u", b"v"))
    node = trio.machines[trio.third].node
    [request] = node.access.requests()
    node.from_coordinator(PolicyAnswer(request.id, AccessPolicy(version=3)))
    assert node.access.may_have_users(), "only the published policy has the secrets"
    node.from_coordinator(PolicyAnswer(request.id, AccessPolicy()))
    assert not node.access.may_have_users()
    assert not node.access.requests()


def test_node_without_its_access_policy_admits_no_user(trio: KeepingTrio) -> None:
    damage(trio, trio.third, (b"u", b"v"))
    node, put = trio.machines[trio.third].node, trio.put(b"a", 1)
    for token in (b"", bytes(48)):
        node.from_client(CLIENT, UserRequest(token=token, request=RequestFrame(CLUSTER, 1, (put,))))
    trio.turn()
    assert [reply.detail for reply in trio.answers[trio.third]] == [NOT_LOGGED_IN.detail, LOGGED_OUT.detail]
    assert node.access.admitted("forwarded user", put, CLIENT).reason == Reason.ACCESS_DENIED


def deletion_report(trio: KeepingTrio, replica: ReplicaId) -> m.ReplicaDeleted:
    node = trio.machines[trio.third].node
    trio.run(lambda: not node.service.grants.earlier.may_exist, step_ms=50)
    node.from_coordinator(m.DropShard(1, SHARD, replica))
    trio.pass_ms(50)
    node.registration.on_registered()
    messages = node.registration.tick(node.host.now_ms + 10_000, CLUSTER, [])
    return next(one for one in messages if isinstance(one, m.ReplicaDeleted))


def test_replica_without_its_counter_reports_a_higher_version(trio: KeepingTrio) -> None:
    trio.isolate(trio.third)
    trio.restart(trio.third)
    damage(trio, trio.third, (b"a", b"b"))
    assert deletion_report(trio, trio.replica(trio.third).id).highest_version >= UNKNOWN_VERSIONS


def test_lost_highest_version_is_unknown_only_for_earlier_deletions(trio: KeepingTrio) -> None:
    replica = trio.replica(trio.third).id
    damage(trio, trio.third, (b"v", b"w"))
    assert deletion_report(trio, replica).highest_version >= 5
    damage(trio, trio.third, (b"v", b"w"))
    assert type(deletion_report(trio, replica)) is m.ReplicaDeleted


@pytest.mark.parametrize("is_engine_flushed", [False, True])
@pytest.mark.parametrize("turns", range(7))
def test_accepted_loss_skips_versions_despite_a_crash(turns: int, is_engine_flushed: bool) -> None:
    trio, only = with_only_replica()
    name, machine = trio.first, trio.machines[trio.first]
    rows = list(machine.rows.scan(b"r", b"s"))
    damage(trio, name, row_range(2, b"a2", b"a4"), flushed=False)
    assert damaged(trio, name) == [RIGHT]
    command = PromoteReplica(1, RIGHT, only, 1 + RECOVERY_STEP)
    trio.pass_ms(1_500, 100)
    machine.node.from_coordinator(command)
    trio.pass_ms(turns, 1)
    if is_engine_flushed:
        machine.rows.flush()
    trio.crash(name)
    if damaged(trio, name):
        trio.pass_ms(1_500, 100)
        machine.node.from_coordinator(command)
    trio.run(lambda: trio.leads(name, RIGHT), step_ms=20)
    assert list(machine.rows.scan(b"r", b"s")) == rows
    put = msgspec.structs.replace(trio.put(b"b", 1, RIGHT), client=b"\x7f" * 16)
    assert trio.answer(name, put)[0].results == (COUNTER_STEP + 6,)


def with_high_versions() -> KeepingTrio:
    trio = KeepingTrio()
    batch = AtomicBatch(1, (RaiseVersion(b"a", HIGH),))
    trio.answer(trio.first, AtomicGroup(1, SHARD, 1, 5_000, ME, 1, -1, False, (batch,)))
    trio.pass_ms(50)
    return trio


def version_for_restore(trio: KeepingTrio, replying: tuple[str, ...] = NAMES) -> int:
    statuses = {}
    for name in replying:
        shards = msgspec.convert(trio.machines[name].node.figures()["shards"], dict[str, ReplicaStatus])
        statuses[name] = Mock(shards=shards, damaged_shards=damaged(trio, name))
    table = Mock()
    table.name = "default"
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(obstacles, "node_statuses", lambda _: statuses)
        return StagedTables(Mock(shard_map=trio.map), [table], -1)._highest_version()


@pytest.mark.parametrize("has_checkpoint", [False, True])
@pytest.mark.parametrize("lost", [ROWS, COUNTERS])
def test_restore_gets_a_steady_bound_without_a_sound_copy(lost: tuple[bytes, bytes], has_checkpoint: bool) -> None:
    trio = with_high_versions()
    for name in NAMES if has_checkpoint else ():
        trio.restart(name)
    for name in NAMES:
        damage(trio, name, lost, flushed=False)
    bound = version_for_restore(trio)
    trio.pass_ms(3_000, 100)
    assert version_for_restore(trio) == bound >= HIGH


def test_restore_relies_on_the_leader_of_damaged_replicas() -> None:
    trio = with_high_versions()
    before, followers = version_for_restore(trio), (trio.second, trio.third)
    trio.lost = lambda source, target, message: isinstance(message, RepairMessage)  # so that no repair begins
    for name in followers:
        damage(trio, name, COUNTERS)
    trio.run(lambda: all(trio.replica(name).leader for name in followers))
    assert version_for_restore(trio) == before
    with pytest.raises(Unavailable, match=trio.first):
        version_for_restore(trio, followers)


def test_node_does_not_start_if_neither_engine_nor_log_describes_a_replica() -> None:
    trio = with_high_versions()
    machine = trio.machines[trio.third]
    items = [item for batch in machine.flushed for item in msgspec.msgpack.decode(batch, type=LogBatch).items]
    machine.flushed = [codec.encode(LogBatch(tuple(replace(item, descriptor=b"") for item in items)))]
    with pytest.raises(LostStateError, match="the log has its entries"):
        damage(trio, trio.third, (b"d", b"e"))


@pytest.mark.parametrize("loses_copies", [False, True])
def test_sound_replica_catches_up_from_the_kept_logs_of_damaged_ones(loses_copies: bool) -> None:
    with keeping_trio() as trio:
        trio.write(5)
        trio.isolate(trio.third)
        trio.write(60)
        for name in (trio.first, trio.second):
            trio.restart(name)
            damage(trio, name)
            trio.restart(name)
            assert trio.replica(name).start.index > trio.replica(trio.third).last.index
        numbers = count()
        trio.heal()
        trio.lost = lambda source, target, one: loses_copies and isinstance(one, LogCopy) and next(numbers) % 5 < 2
        trio.run(lambda: trio.machines[trio.third].node.repairs.is_repairing_peers, step_ms=20)
        wait_for_repair(trio, 65)
        trio.run(lambda: not trio.machines[trio.third].node.repairs.is_repairing_peers, step_ms=20)


def test_entries_from_before_the_restart_take_no_room(trio: KeepingTrio, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(service, "_UNAPPLIED_BYTES_MAX", 3_000)
    trio.lost = lambda source, target, message: isinstance(message, SnapshotChunk | SnapshotBlock)
    for name in (trio.second, trio.third):
        damage(trio, name, flushed=False)
    trio.pass_ms(800)
    trio.write(1)


def test_heartbeats_report_the_damage_and_its_end(trio: KeepingTrio) -> None:
    trio.lost = lambda source, target, message: isinstance(message, SnapshotChunk | SnapshotBlock)
    damage(trio, trio.third)
    session, reported = trio.machines[trio.third].node.registration, []

    def acknowledge(name: str, turn: Turn) -> None:
        for one in turn.coordinator:
            if name == trio.third and isinstance(one, m.NodeHeartbeat):
                reported.extend(report.is_damaged for report in one.reports)
                session.on_heartbeat_ack(Mock(known=True, number=one.number))

    trio.watch = acknowledge
    session.on_registered()
    trio.pass_ms(1_000, 20)
    assert set(reported) == {True}
    wait_for_repair(trio, 5)
    trio.run(lambda: not reported[-1], step_ms=20)
