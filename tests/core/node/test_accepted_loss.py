"""An only replica continues without its lost rows only if its unapplied entries keep their versions (rule 77)."""

import pytest
from msgspec.msgpack import encode
from msgspec.structs import replace

from tests.core.node.kept_logs import KeepingTrio
from tests.core.node.only_replica import with_only_replica
from tests.core.node.requests import ME
from tests.core.node.three_nodes import RIGHT, SHARD
from zkv.core.protocol.messages import PromoteReplica
from zkv.core.raft.messages import Entry, EntryKind
from zkv.core.shard.atomic_batch import (
    Append,
    AppendLarge,
    AtomicBatch,
    AtomicGroup,
    CheckRange,
    ExtendTtl,
    PutLarge,
    PutPiece,
    appended_key,
)
from zkv.core.shard.commands import ConditionError, Delete, Failed, Put, PutIf, WriteGroup
from zkv.core.shard.eviction import EvictRows
from zkv.core.shard.expiry.records import AdvanceClock, Expire
from zkv.core.shard.key_layout import row_range
from zkv.core.shard.large_values.messages import LargeValue
from zkv.core.shard.lost_rows import may_shift_versions
from zkv.core.shard.records import ClockedBatch
from zkv.core.shard.recovery import RECOVERY_STEP
from zkv.core.shard.transactions.records import CommitShard, PreparedWrites, TransactionId, prepared_key
from zkv.ids import ReplicaId
from zkv.storage.salvage import lose_ranges

LOST = (b"a2", b"a4")
OTHER = Put(b"j", b"x")


def atomic(*operations: object, commit: CommitShard | None = None) -> AtomicGroup:
    return AtomicGroup(6, RIGHT, 1, 5_000, ME, 1, -1, False, (AtomicBatch(6, operations, commit),))


def accepts_loss(trio: KeepingTrio, only: ReplicaId, lost: tuple[bytes, bytes]) -> bool:
    """Write a row twice and lose other rows. If the replica continues, check that the row has kept its version."""
    name, machine = trio.first, trio.machines[trio.first]
    old, new = (trio.answer(name, trio.put(b"k", 4, RIGHT))[0].results[0] for _ in range(2))
    machine.rows.crash(0)
    lose_ranges(machine.rows, [row_range(2, *lost)], machine.recovered())
    trio.crash(name)
    trio.tell_map(machine)
    machine.node.from_coordinator(PromoteReplica(1, RIGHT, only, 1 + RECOVERY_STEP))
    trio.pass_ms(3_000, 100)
    is_accepted = not machine.node.figures()["damaged_shards"]
    if is_accepted:
        stale = replace(trio.put(b"k", 1, RIGHT), operations=(PutIf(b"k", b"stale", old),))
        assert trio.answer(name, stale)[0].results == (Failed(ConditionError.VERSION, new),)
    return is_accepted


@pytest.mark.parametrize(
    ("group", "is_refused"),
    [
        (atomic(PutIf(b"a2", b"x", 3), OTHER), True),
        (atomic(CheckRange(b"a", b"", 5, 5), OTHER), True),
        (atomic(PutIf(b"a4", b"x", 5), Put(b"a2", b"x")), False),
        (atomic(CheckRange(b"a", b"a2", 2, 2), OTHER), False),
        (WriteGroup(6, RIGHT, 1, 5_000, ME, 6, 1, -1, False, (PutIf(b"a2", b"x", 3), OTHER)), False),
    ],
)
def test_stale_write_never_succeeds_after_an_accepted_loss(group: AtomicGroup | WriteGroup, is_refused: bool) -> None:
    trio, only = with_only_replica()
    name, machine = trio.first, trio.machines[trio.first]
    machine.rows.flush()
    assert Failed not in map(type, trio.answer(name, group)[0].results)
    trio.sequence = 7
    assert accepts_loss(trio, only, LOST) != is_refused


@pytest.mark.parametrize("is_row_lost", [False, True])
def test_large_put_depends_on_the_appended_row_that_had_its_upload(is_row_lost: bool) -> None:
    trio, only = with_only_replica()
    header = LargeValue(1, 1, 1, b"x")

    def write(operation: object) -> int:
        trio.sequence += 1
        group = replace(atomic(), id=trio.sequence, batches=(AtomicBatch(trio.sequence, (operation,)),))
        (result,) = trio.answer(trio.first, group)[0].results
        assert type(result) is int
        return result

    write(PutPiece(b"q", 1, 0, b"x"))
    row = appended_key(b"q", write(AppendLarge(b"q", encode(replace(header, is_appended=True)))))
    trio.machines[trio.first].rows.flush()
    trio.answer(trio.first, replace(trio.put(row, 1, RIGHT), operations=(Delete(row, -1),)))
    write(PutLarge(b"q", header))
    assert accepts_loss(trio, only, (row, row + b"\0") if is_row_lost else LOST) != is_row_lost


@pytest.mark.parametrize(("key", "is_lost"), [(b"a1", False), (b"a2", True), (b"a4", False)])
def test_only_lost_keys_can_shift_versions(key: bytes, is_lost: bool) -> None:
    trio = KeepingTrio()
    machine = trio.machines[trio.first].node.host.hosted[SHARD].machine

    def may_shift(kind: EntryKind, payload: object) -> bool:
        return may_shift_versions(machine, [Entry(1, 1, kind, encode(payload))], LOST)

    assert may_shift(EntryKind.EXPIRE, Expire(9, 9, (key,))) == is_lost
    assert may_shift(EntryKind.BATCH, ClockedBatch(Expire(9, 9, (key,)), ())) == is_lost
    assert may_shift(EntryKind.BATCH, ClockedBatch(Expire(9, 9, ()), (atomic(ExtendTtl(key, 9)),))) == is_lost
    assert may_shift(EntryKind.EVICT_ROWS, EvictRows(1, False, ((key, 1),))) == is_lost
    assert may_shift(EntryKind.BATCH, [atomic(ExtendTtl(key, 9))]) == is_lost
    assert may_shift(EntryKind.BATCH, [atomic(Append(key, b""))]) == is_lost
    assert may_shift(EntryKind.BATCH, [atomic(Put(key, b""), commit=CommitShard(1, b"z", 1, 1))]) == is_lost
    machine.expirations.old.put(key, 5)
    assert may_shift(EntryKind.ADVANCE_CLOCK, AdvanceClock(9)) == is_lost
    machine.expirations.old.remove(key)
    assert not may_shift(EntryKind.ADVANCE_CLOCK, AdvanceClock(9))
    held = PreparedWrites(1, b"z", (), ((key, b""),), 1, ((key, 5),))
    machine.transactions.prepare(prepared_key(TransactionId(ME, 1), 1, 0), held)
    assert may_shift(EntryKind.ADVANCE_CLOCK, AdvanceClock(9)) == is_lost
