"""A shard continues from a damaged replica, and lists what that has lost (rule 77)."""

import pytest
from msgspec.structs import replace

from tests.core.node.kept_logs import KeepingTrio
from tests.core.node.requests import ME
from tests.core.node.three_nodes import NAMES, RIGHT, SHARD
from zkv.core.node.repair.last_resort import stored_losses
from zkv.core.protocol.messages import LossRequest, PromoteReplica
from zkv.core.raft.messages import EntryKind
from zkv.core.shard.atomic_batch import AtomicBatch, AtomicGroup
from zkv.core.shard.changefeed.records import SetChangeRetention, encode
from zkv.core.shard.commands import Delete, Increment, Put, PutIf, Reason
from zkv.core.shard.key_layout import SPACE_BYTES, Row, numbered_range, row_range, unpack_row
from zkv.core.shard.recovery import COUNTER_STEP, RECOVERY_STEP
from zkv.core.shard.salvage.key_ranges import only
from zkv.core.shard.salvage.records import Loss
from zkv.core.shard.transactions.records import CommitShard
from zkv.ids import ShardId
from zkv.storage.salvage import lose_ranges

pytestmark = pytest.mark.rule(77)

A2, A4 = only(b"a2"), only(b"a4")


@pytest.fixture
def trio() -> KeepingTrio:
    """The rows a0 to a4 have the versions 1 to 5, and are flushed."""
    trio = KeepingTrio()
    trio.write(5)
    trio.pass_ms(100)
    for name in NAMES:
        trio.restart(name)
    trio.run(lambda: any(trio.leads(name) for name in NAMES))
    return trio


def write(trio: KeepingTrio, *operations: object) -> None:
    group = replace(trio.put(b"", 0), operations=operations)
    if len(operations) > 1:
        group = AtomicGroup(group.id, SHARD, 1, 5_000, ME, 1, -1, False, (AtomicBatch(group.first, operations),))
    trio.sequence += len(operations)
    assert trio.answer(trio.leader(), group)[0].results


def damage_all(trio: KeepingTrio, *lost: tuple[bytes, bytes]) -> dict[bytes, Row]:
    """Lose these engine ranges on all nodes, and return the rows from before."""
    trio.pass_ms(200)
    before = rows_of(trio)
    for name, machine in trio.machines.items():
        machine.rows.crash(0)
        lose_ranges(machine.rows, list(lost), machine.recovered())
        trio.crash(name)
    return before


def rows_of(trio: KeepingTrio) -> dict[bytes, Row]:
    return {key[SPACE_BYTES:]: unpack_row(row) for key, row in trio.machines[trio.first].rows.scan(b"r", b"s")}


def accept(trio: KeepingTrio, shard: ShardId = SHARD) -> Loss:
    machine = trio.machines[trio.first]
    order = PromoteReplica(1, shard, machine.node.host.hosted[shard].replica.id, 1 + RECOVERY_STEP)
    trio.run(lambda: trio.leads(trio.first, shard) or bool(machine.node.from_coordinator(order)), step_ms=50)
    trio.crash(trio.first)
    trio.run(lambda: trio.leads(trio.first, shard), step_ms=50)
    return next(loss for loss in stored_losses(machine.rows) if loss.shard == shard)


def without(rows: dict[bytes, Row], *keys: bytes) -> dict[bytes, Row]:
    return {key: row for key, row in rows.items() if key not in keys}


def test_only_unconditional_writes_make_lost_keys_known(trio: KeepingTrio) -> None:
    for operation in (Put(b"a0", b"1"), Increment(b"a0", 1), Delete(b"a1"), PutIf(b"a2", b"x", 0), Increment(b"a4", 5)):
        write(trio, operation)
    write(trio, PutIf(b"a3", b"x", 4))
    before = damage_all(trio, *[row_range(1, *only(key)) for key in (b"a0", b"a1", b"a2", b"a4")])
    loss = accept(trio)
    assert (loss.lost, loss.doubtful) == ((A2, A4), ())
    assert rows_of(trio) == without(before, b"a2", b"a4")


def test_batch_that_depends_on_a_lost_row_loses_its_keys_and_later_rows_get_new_versions(trio: KeepingTrio) -> None:
    write(trio, PutIf(b"a2", b"x", 3), Put(b"a4", b"x"))
    write(trio, PutIf(b"a2", b"y", 6), PutIf(b"a1", b"refused in any case", 1))
    write(trio, Put(b"k", b"later"))
    before = damage_all(trio, row_range(1, *A2))
    assert accept(trio).lost == (A2, A4)
    rows = rows_of(trio)
    later = rows.pop(b"k")
    assert later.value == b"later"
    assert later.version > COUNTER_STEP
    assert rows == without(before, b"a2", b"a4", b"k")


@pytest.mark.parametrize("shards", [(SHARD, RIGHT), (RIGHT, SHARD)])
def test_halves_of_an_unapplied_split_continue_in_any_order(trio: KeepingTrio, shards: tuple[ShardId, ...]) -> None:
    trio.split(b"a3")
    trio.run(lambda: any(trio.leads(name, RIGHT) for name in NAMES))
    trio.pass_ms(200)
    trio.write(2, RIGHT, b"b")
    before = damage_all(trio, row_range(1, *A2), row_range(1, *A4))
    assert {shard: accept(trio, shard).lost for shard in shards} == {SHARD: (A2,), RIGHT: (A4,)}
    assert rows_of(trio) == without(before, b"a2", b"a4")


def test_lost_sessions_keep_the_rows_and_refuse_old_clients(trio: KeepingTrio) -> None:
    put = trio.put(b"b", 1)
    before = damage_all(trio, (b"", b"r"), (b"s", b"z"))
    loss = accept(trio)
    assert (loss.lost, [(one.start, one.end) for one in loss.doubtful]) == ((), [(b"", b"")])
    assert rows_of(trio) == before
    assert trio.answer(trio.first, put)[0].reason == Reason.SESSION_EXPIRED


def test_writes_that_wait_for_a_lost_commit_record_are_listed(trio: KeepingTrio) -> None:
    trio.split(b"a3")
    trio.run(lambda: any(trio.leads(name, RIGHT) for name in NAMES))
    batch = AtomicBatch(9, (Put(b"a4", b"x"),), CommitShard(trio.info.table, b"a0", 10, 1))
    leader = next(name for name in NAMES if trio.leads(name, RIGHT))
    trio.answer(leader, AtomicGroup(9, RIGHT, 2, 5_000, ME, 1, -1, False, (batch,)))
    trio.pass_ms(100)
    for machine in trio.machines.values():
        machine.rows.flush()
    damage_all(trio, numbered_range(b"s", 1))
    assert [(one.start, one.end) for one in accept(trio).doubtful] == [(b"", b"a3"), A4]


def test_changefeeds_cannot_continue_past_a_loss(trio: KeepingTrio) -> None:
    retention = SetChangeRetention(range_version=1, keep_ms=3_600_000, drop_to=0)
    host = trio.machines[trio.leader()].node.host
    host.activate(host.hosted[SHARD]).propose(EntryKind.CHANGE_RETENTION, encode(retention))
    write(trio, Put(b"k", b"x"))
    damage_all(trio, row_range(1, *A2))
    accept(trio)
    machine = trio.machines[trio.first].node.host.hosted[SHARD].machine
    assert machine.history.dropped == machine.counter > COUNTER_STEP


def test_replica_without_any_state_continues_with_the_puts_of_its_log(trio: KeepingTrio) -> None:
    write(trio, Put(b"k", b"x"))
    damage_all(trio, (b"", b"\xff"))
    assert accept(trio).lost == ((b"", b"k"), (b"k\0", b""))
    assert [(row.value, row.version > COUNTER_STEP) for row in rows_of(trio).values()] == [(b"x", True)]


def test_sound_replica_is_promoted_only_without_a_leader(trio: KeepingTrio) -> None:
    name = trio.others(trio.leader())[0]
    machine, order = trio.machines[name], LossRequest(1, "promote", SHARD, 1 + RECOVERY_STEP)
    trio.tell_map(machine)
    trio.pass_ms(3_000, 100)
    machine.node.from_client(b"operator", order)
    assert len(trio.replica(name).membership.voters) == 3
    trio.isolate(name)
    trio.run(lambda: trio.leads(name) or bool(machine.node.from_client(b"operator", order)), step_ms=50)
    assert len(trio.replica(name).membership.voters) == 1


def test_loss_survives_further_damage_until_it_is_forgotten(trio: KeepingTrio) -> None:
    damage_all(trio, row_range(1, *A2))
    loss, machine = accept(trio), trio.machines[trio.first]
    damage_all(trio, (b"", b"r"))
    assert stored_losses(machine.rows) == [loss]
    machine.node.from_client(b"operator", LossRequest(1, "forget", SHARD, loss.version))
    trio.pass_ms(20)
    trio.crash(trio.first)
    assert stored_losses(machine.rows) == []
