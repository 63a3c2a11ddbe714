"""On a low disk, a repair deletes the old rows as the snapshot replaces them, and a last resort finds all (rule 77)."""

from collections.abc import Iterator

import pytest
from msgspec.structs import replace

from tests.core.node.kept_logs import KeepingTrio
from tests.core.node.requests import ME
from tests.core.node.three_nodes import SHARD
from zkv.core.node.repair.last_resort import stored_losses
from zkv.core.node.turn_contract import NodeConditions
from zkv.core.protocol.messages import PromoteReplica
from zkv.core.shard.atomic_batch import AtomicBatch, AtomicGroup, PutLarge, PutPiece
from zkv.core.shard.commands import Delete, Increment, Put
from zkv.core.shard.key_layout import SPACE_BYTES, row_range, unpack_row
from zkv.core.shard.large_values.messages import LargeValue
from zkv.core.shard.recovery import RECOVERY_STEP
from zkv.core.shard.salvage.key_ranges import KeyRanges, only
from zkv.core.snapshot.messages import SnapshotBlock, SnapshotChunk
from zkv.lab.sim.faults.swarm import small_limits
from zkv.storage.salvage import lose_ranges

pytestmark = pytest.mark.rule(77)


@pytest.fixture
def trio() -> Iterator[KeepingTrio]:
    """The third node has lost a1 of the rows a0 to a9. It has got a large value and a0 to a5 again; a0 is newer."""
    with small_limits({"SNAPSHOT_CHUNK_ROWS": 2, "PARTIAL_SNAPSHOT_TTL_MS": 100}):
        trio = KeepingTrio()
        trio.write(10)
        write(trio, Put(b"a0", b"10"))
        for operation in (PutPiece(b"a", 1, 0, b"x"), PutLarge(b"a", LargeValue(1, 1, 1, b"x"))):
            batch = AtomicBatch(trio.put(b"", 0).first, (operation,))
            trio.answer(trio.first, AtomicGroup(batch.first, SHARD, 1, 5_000, ME, 1, -1, False, (batch,)))
        trio.pass_ms(200)
        machine = trio.machines[trio.third]
        lose_ranges(machine.rows, [row_range(1, *only(b"a1"))], machine.recovered())
        trio.isolate(trio.third)
        trio.crash(trio.third)
        write(trio, Increment(b"a0", 1))
        trio.heal()
        trio.lost = lambda source, target, one: isinstance(one, SnapshotChunk | SnapshotBlock) and one.number > 3
        trio.run(lambda: len(rows_of(trio, trio.third)) == 11 + 8, step_ms=20)
        yield trio


def write(trio: KeepingTrio, operation: object) -> None:
    assert trio.answer(trio.first, replace(trio.put(b"", 0), operations=(operation,)))[0].results


def rows_of(trio: KeepingTrio, name: str) -> list[tuple[bytes, bytes]]:
    return sorted((key[SPACE_BYTES:], unpack_row(row).value) for key, row in trio.machines[name].rows.scan(b"r", b"s"))


def fill_disk(trio: KeepingTrio) -> None:
    trio.machines[trio.third].conditions = NodeConditions(is_disk_low=True)
    trio.pass_ms(500, 20)
    trio.machines[trio.third].conditions = NodeConditions()
    assert rows_of(trio, trio.third) == rows_of(trio, trio.first)


def test_old_rows_stay_until_the_disk_is_low(trio: KeepingTrio) -> None:
    trio.pass_ms(500, 20)
    assert len(rows_of(trio, trio.third)) == 11 + 8
    fill_disk(trio)
    trio.lost = lambda source, target, one: False
    trio.run(lambda: trio.machines[trio.third].node.repairs.repaired == 1, step_ms=20)
    trio.catch_up(trio.third)


@pytest.mark.parametrize("restarts", [False, True])
def test_last_resort_takes_the_deleted_rows_from_the_partial_snapshot(trio: KeepingTrio, restarts: bool) -> None:
    machine = trio.machines[trio.third]
    fill_disk(trio)
    for operation in (Put(b"a2", b"new"), Delete(b"a3"), Put(b"a8", b"new")):
        write(trio, operation)
    trio.pass_ms(200)
    trio.isolate(trio.third)
    if restarts:
        trio.restart(trio.third)
    trio.pass_ms(1_000, 50)
    order = PromoteReplica(1, SHARD, trio.replica(trio.third).id, 1 + RECOVERY_STEP)
    trio.run(lambda: trio.leads(trio.third) or bool(machine.node.from_coordinator(order)), step_ms=50)
    trio.pass_ms(500, 50)
    assert rows_of(trio, trio.third) == rows_of(trio, trio.first)
    trio.restart(trio.third)
    trio.run(lambda: trio.leads(trio.third), step_ms=50)
    assert rows_of(trio, trio.third) == rows_of(trio, trio.first)
    assert list(machine.node.host.hosted[SHARD].machine.uploads.by_row) == [b"a"]
    (loss,) = stored_losses(machine.rows)
    assert [number for number in range(10) if KeyRanges(loss.lost).has(b"a%d" % number)] == [0, 1, 4, 5]
    assert [(one.start, one.end) for one in loss.doubtful] == [(b"", b"a5\0")]
