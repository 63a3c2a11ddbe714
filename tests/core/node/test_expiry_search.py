"""The leader deletes expired rows with bounded memory, and stores expiry times as its members can read them."""

from collections import Counter
from collections.abc import Iterator

import pytest
from msgspec import structs

from tests.core.node.merges import begin_merge, info_of
from tests.core.node.requests import read, rows, write
from tests.core.node.shard_clocks import batch, transfer_to
from tests.core.node.three_nodes import RIGHT, SHARD, Trio
from tests.core.snapshot.transfers import credit, offer
from zkv import limits
from zkv.core.node import shard_clocks
from zkv.core.node.expiry.expiry_heap import ExpiryHeap
from zkv.core.node.stats.exact_count import ExactCount
from zkv.core.protocol.messages import TransferLeader
from zkv.core.raft.messages import EntryKind
from zkv.core.shard.atomic_batch import CheckRange, CheckVersion, ExtendTtl, PutWithTtl
from zkv.core.shard.commands import Page, Put, ScanGroup, Written
from zkv.core.shard.expiry.records import AdvanceClock, encode
from zkv.core.shard.key_layout import Row
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shard.waiting.messages import Changed, WaitForChange
from zkv.core.snapshot.messages import ResumeCredit, SnapshotDigest
from zkv.core.snapshot.rate_limit import RateLimiter
from zkv.core.snapshot.row_stream import PinnedRows
from zkv.core.snapshot.sender import SnapshotSender
from zkv.ids import ShardId

pytestmark = pytest.mark.rule(34)


def machine_of(trio: Trio, name: str, shard: ShardId = SHARD) -> ShardStateMachine:
    machine = trio.machines[name].node.host.hosted[shard].machine
    assert machine is not None
    return machine


def stored_keys(trio: Trio) -> set[bytes]:
    return {key for name in trio.machines for key, _ in machine_of(trio, name).rows.in_range({}, b"", b"")}


@pytest.fixture
def small_limits(monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in {"EXPIRY_HEAP_KEYS": 20, "EXPIRY_SCAN_ROWS": 3, "EXPIRE_KEYS_MAX": 2}.items():
        monkeypatch.setattr(limits, name, value)


def test_heap_keeps_the_earliest_keys_and_counts_long_ones_more() -> None:
    heap = ExpiryHeap()
    for key, at_ms in [(b"a", 5), (b"b", 1), (b"c" * 300, 3), (b"d", 2), (b"b", 9), (b"d", 2)]:
        heap.add(key, at_ms)
    assert (heap.size, heap.shrink(4), heap.size) == (6, 5, 4)
    assert [heap.take(2), heap.take(2), heap.take(9), heap.take(9)] == [b"d", None, b"c" * 300, None]


@pytest.mark.usefixtures("small_limits")
@pytest.mark.parametrize("has_new_leader", [False, True])
def test_index_has_the_rows_that_the_heap_does_not_have(*, has_new_leader: bool) -> None:
    trio = Trio()
    leader = trio.leader()
    puts = [PutWithTtl(b"%02d" % number, b"", 500 + number * 7 % 40 * 10) for number in range(40)]
    trio.answer(leader, batch(1, *puts, Put(b"kept", b""), PutWithTtl(b"late", b"", 60_000)))
    if has_new_leader:
        transfer_to(trio, trio.others(leader)[0])
    trio.run(lambda: stored_keys(trio) == {b"kept", b"late"}, ms_max=5_000)


def test_rows_are_deleted_under_constant_writes() -> None:
    trio = Trio()
    leader = trio.leader()
    trio.answer(leader, batch(1, PutWithTtl(b"short", b"", 100), PutWithTtl(b"long", b"", 60_000)))
    for number in range(3, 50):
        trio.ask(leader, write(number, Put(b"long 2", b"")))
        trio.turn(5)
    assert stored_keys(trio) == {b"long", b"long 2"}


@pytest.mark.usefixtures("small_limits")
@pytest.mark.parametrize("condition", [CheckVersion(b"z", 201), CheckRange(b"y", b"", 1, 201)])
def test_wait_ends_on_time_and_not_at_a_renewal(condition: CheckVersion | CheckRange) -> None:
    trio = Trio()
    leader = trio.leader()
    puts = [PutWithTtl(b"%03d" % number, b"", 900) for number in range(200)]
    trio.answer(leader, batch(1, *puts, PutWithTtl(b"z", b"", 950)))
    trio.ask(leader, WaitForChange(7, SHARD, 1, 5_000, (condition,)))
    assert isinstance(trio.answer(leader, batch(300, ExtendTtl(b"z", 1_000)))[0], Written)
    trio.answers[leader].clear()
    trio.pass_ms(970)
    assert trio.answers[leader] == []
    trio.pass_ms(60)
    assert trio.answers[leader] == [Changed(7, True)]
    assert len(stored_keys(trio)) > 100, "the search has not reached the row"


@pytest.mark.interpreted  # compiled code does not see a replaced method
def test_stored_old_records_expire_and_move_into_the_rows(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def propose_as_release_2(clocks, hosted, machine, clock_ms, writes):
        replica = clocks._host.activate(hosted)
        entry = replica.propose(EntryKind.ADVANCE_CLOCK, encode(AdvanceClock(clock_ms)))
        return entry if writes is None else replica.propose(EntryKind.BATCH, clocks.times.payload(machine, writes))

    monkeypatch.setattr(shard_clocks.ShardClocks, "_propose", propose_as_release_2)
    trio = Trio()
    leader = trio.leader()
    old = trio.others(leader)[0]
    trio.answer(leader, batch(1, PutWithTtl(b"k", b"v", 3_000), PutWithTtl(b"short", b"", 200)))
    trio.pass_ms(400)
    assert (stored_keys(trio), machine_of(trio, old).expirations.in_rows) == ({b"k"}, False)
    monkeypatch.undo()
    trio.run(lambda: not machine_of(trio, old).expirations.old.by_key, ms_max=1_500)
    (written,) = trio.answer(leader, batch(4, *[PutWithTtl(b"l%d" % number, b"", 100) for number in range(3)]))
    assert isinstance(written, Written)
    assert rows(trio.answer(leader, read(b"k"))[0]) == (Row(1, b"v"),)
    trio.run(lambda: not stored_keys(trio), ms_max=3_000)


def test_merged_row_does_not_expire_early() -> None:
    """The last logged clock of the target is 3 s old."""
    trio = Trio()
    trio.split(b"m")
    leader = trio.leader()
    trio.answer(leader, structs.replace(batch(1, PutWithTtl(b"a", b"", 60_000)), range_version=2))
    trio.pass_ms(3_000, step_ms=20)
    trio.answer(leader, structs.replace(batch(2, PutWithTtl(b"x", b"", 2_000)), range_version=2, shard=RIGHT))
    begin_merge(trio, leader)
    trio.run(lambda: machine_of(trio, leader).merging.state.copying is not None and has_copied(trio, leader))
    trio.ask(leader, structs.replace(write(3, Put(b"b", b"")), range_version=2))
    trio.run(lambda: not info_of(trio, leader, SHARD).end)
    trio.pass_ms(1_700, step_ms=20)
    get = structs.replace(read(b"x"), range_version=3)
    assert rows(trio.answer(leader, get)[0]) != (None,)
    trio.run(lambda: b"x" not in stored_keys(trio), ms_max=1_500)


def has_copied(trio: Trio, name: str) -> bool:
    """Whether the rows of the source are in the log of the target, and not applied yet."""
    replica = trio.machines[name].node.host.hosted[SHARD].replica
    return machine_of(trio, name, RIGHT).merging.state.frozen is not None and replica.last.index > replica.applied


def test_scans_pass_deleted_rows_in_slices(monkeypatch: pytest.MonkeyPatch) -> None:
    """RocksDB passes all tombstones before the next row in one call."""
    monkeypatch.setattr(limits, "SCAN_TOMBSTONES", 10)
    trio = Trio()
    leader = trio.leader()
    keys = [b"%03d" % number for number in range(100)]
    trio.answer(leader, batch(1, *[PutWithTtl(key, b"", 100) for key in keys], Put(b"050 kept", b"")))
    trio.run(lambda: stored_keys(trio) == {b"050 kept"})
    machine = machine_of(trio, leader)
    deleted, scan, passed = [*map(machine.spaces.row_key, keys)], machine.rows.engine.scan, list[int]()

    def counting_scan(start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        passed.append(sum([start <= key < end for key in deleted]))
        return scan(start, end)

    monkeypatch.setattr(machine.rows.engine, "scan", counting_scan)
    count = ExactCount(machine, None, machine.descriptor.start)
    while count.position is not None:
        count.scan(1_000)
    assert (count.rows, sum(passed), max(passed)) == (1, 100, 10)


class MassExpiry:
    """Three nodes whose right shard had 400 rows, of which 3 have not expired. `passed`: tombstones, by turn."""

    KEPT = (b"x159", b"x250", b"x399")  # the first has been in the sample

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        monkeypatch.setattr(limits, "SCAN_TOMBSTONES", 5)
        self.trio = trio = Trio()
        trio.split(b"m")
        self.leader, keys = trio.leader(), [b"x%03d" % number for number in range(400)]
        self.ask(batch(1, *[PutWithTtl(key, b"", 100) for key in keys]))
        trio.run(lambda: not list(machine_of(trio, self.leader, RIGHT).rows.in_range({}, b"m", b"")))
        self.ask(batch(401, *[Put(key, b"") for key in self.KEPT]))
        machine, self.passed = machine_of(trio, self.leader, RIGHT), Counter[int]()
        deleted, scan = [*map(machine.spaces.row_key, keys)], machine.rows.engine.scan

        def counted(start: bytes, end: bytes, found: Iterator[tuple[bytes, bytes]]) -> Iterator[tuple[bytes, bytes]]:
            self.passed[trio.now_ms] += sum([start <= key < end for key in deleted])
            yield from found

        monkeypatch.setattr(machine.rows.engine, "scan", lambda *span, **how: counted(*span, scan(*span, **how)))

    def ask(self, group):
        return self.trio.answer(self.leader, structs.replace(group, range_version=2, shard=RIGHT))[0]

    def check_slices(self) -> None:
        assert max(self.passed.values()) <= 130
        assert sum(self.passed.values()) >= 400


def test_a_scan_passes_expired_rows_in_several_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    shard, found = MassExpiry(monkeypatch), list[bytes]()
    page = Page(0, (), True, b"")
    while page.more:
        page = shard.ask(ScanGroup(1, RIGHT, 2, 5_000, False, page.resume, b"", b"", 100, False))
        found += [key for key, _, _ in page.rows]
    assert found == [*shard.KEPT]
    shard.check_slices()


def test_a_merge_passes_deleted_rows_in_several_turns(monkeypatch: pytest.MonkeyPatch) -> None:
    shard = MassExpiry(monkeypatch)
    begin_merge(shard.trio, shard.leader)
    shard.trio.run(lambda: info_of(shard.trio, shard.leader, SHARD).end == b"")
    shard.check_slices()
    assert {key for key, _ in machine_of(shard.trio, shard.leader).rows.in_range({}, b"", b"")} == {*shard.KEPT}


@pytest.mark.parametrize("partial_end", [None, b"x200", b"x300"])
def test_a_snapshot_passes_deleted_rows_in_several_turns(
    partial_end: bytes | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    shard, sent = MassExpiry(monkeypatch), list[bytes]()
    machine, pace = machine_of(shard.trio, shard.leader, RIGHT), RateLimiter(turn_bytes=limits.SNAPSHOT_TURN_BYTES)
    pinned = PinnedRows(machine.rows.engine, sessions=0, ranges=machine.row_slices())
    sender, is_complete, number = SnapshotSender(offer=offer(), rows=pinned, now_ms=0, pace=pace), False, 0
    first = credit(0, 8) if partial_end is None else ResumeCredit(*structs.astuple(credit(0, 8)), partial_end, -1, ())
    messages, ends = sender.receive(first), list[bytes]()
    while not is_complete:
        shard.trio.now_ms += 1
        pace.tick(shard.trio.now_ms)
        for message in messages:
            number += 1
            if isinstance(message, SnapshotDigest):
                ends += [end for end, _, _ in message.digests]
            else:
                sent, is_complete = [*sent, *[key for _, key, _ in message.rows]], message.last
        messages = sender.receive(credit(number, number + 8))
    assert sent == [key for key in shard.KEPT if key > (partial_end or b"")]
    assert ends[-1:] == ([partial_end] if partial_end else [])
    shard.check_slices()


@pytest.mark.usefixtures("small_limits")
def test_rows_that_expire_during_a_failed_transfer_are_deleted() -> None:
    trio = Trio()
    leader = trio.leader()
    trio.answer(leader, batch(1, PutWithTtl(b"first", b"", 100)))
    trio.pass_ms(2_000, step_ms=20)  # until the index is sorted, which would find the rows again
    trio.answer(leader, batch(2, *[PutWithTtl(b"%02d" % number, b"", 100) for number in range(40)]))
    trio.pass_ms(80)
    trio.machines[trio.others(leader)[0]].paused = True
    own, other = (trio.machines[name].node.host.hosted[SHARD].replica for name in (leader, trio.others(leader)[0]))
    term = own.term
    trio.machines[leader].node.from_coordinator(TransferLeader(SHARD, other.id))
    trio.pass_ms(5_000, step_ms=20)
    assert (own.term, list(trio.machines[leader].rows.scan(b"r", b"s"))) == (term, [])
