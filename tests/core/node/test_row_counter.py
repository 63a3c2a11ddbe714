"""Row counts, size estimates and the middle key of shards."""

from collections.abc import Iterator
from itertools import accumulate
from types import SimpleNamespace
from typing import Any

import pytest

from tests.core.node.three_nodes import CLIENT, SHARD, Trio
from zkv.core.node.merge.merge_source import MergeSizeCheck
from zkv.core.node.stats import row_counter
from zkv.core.node.stats.request_sampler import RequestSampler
from zkv.core.node.stats.row_counter import RowCounter
from zkv.core.node.stats.shard_stats import ShardStatsCollector
from zkv.core.protocol.messages import ShardStats
from zkv.core.shard.commands import MAJORITY, Delete, Increment, Operation, Put, PutIf, WriteGroup
from zkv.core.shard.key_layout import row_key, row_range
from zkv.core.shard.resumable_scan import Tombstones
from zkv.core.shard.space_map import SLICE_BYTES
from zkv.ids import ShardId
from zkv.storage.memory import MemoryEngine

UNTOUCHED = SimpleNamespace(tombstones=Tombstones())  # the rows of a state machine without deletions


@pytest.mark.parametrize(
    "values",
    [[10_000] * 10, [90_000] + [1_000] * 9, [1_000] * 9 + [90_000], [100] * 900, [7] * 20],
    ids=["even", "the first", "the last", "many", "small"],
)
def test_middle_key_halves_the_bytes(values: list[int]) -> None:
    trio = Trio()
    name = trio.leader()
    keys = [f"{number:04d}".encode() for number in range(len(values))]
    puts = tuple(Put(key, bytes(size)) for key, size in zip(keys, values, strict=True))
    group = WriteGroup(1, SHARD, 1, 5_000, bytes(5) + b"a" + CLIENT + CLIENT, 1, 1, MAJORITY, False, puts)
    trio.answer(name, group)
    node = trio.machines[name].node
    while node.run_background_work():
        pass
    (size,) = ShardStatsCollector(node.host, node.row_counter, RequestSampler(node.row_counter.add_estimate))()
    assert (size.shard, size.range_version) == (SHARD, 1)
    before = list(accumulate((value + 4 + 9 for value in values), initial=0))
    assert size.bytes == before[-1]
    off = [abs(place - size.bytes / 2) for place in before[:-1]]
    assert off[keys.index(size.size_split_key)] <= min(off) + 5_000


def test_follower_reports_no_shard_stats() -> None:
    trio = Trio()
    name = trio.leader()
    other = trio.machines[trio.others(name)[0]].node
    while other.run_background_work():
        pass
    assert ShardStatsCollector(other.host, other.row_counter, other.request_sampler)() == ()


def test_busy_node_counts_in_small_slices() -> None:
    trio = Trio()
    name = trio.leader()
    puts = tuple(Put(f"{number:04d}".encode(), b"value") for number in range(1_000))
    trio.answer(name, WriteGroup(1, SHARD, 1, 5_000, bytes(5) + b"a" + CLIENT + CLIENT, 1, 1, MAJORITY, False, puts))
    node = trio.machines[name].node
    slices = 0
    while node.run_background_work(busy=True):
        slices += 1
    (size,) = ShardStatsCollector(node.host, node.row_counter, RequestSampler(node.row_counter.add_estimate))()
    assert size.bytes == 1_000 * (4 + 5 + 9)
    assert slices >= 4


@pytest.mark.interpreted
def test_one_scan_finds_all_due_shards() -> None:
    """One scan of 4,000 shards takes 25 ms. One scan for each count would keep an idle node busy for minutes."""

    class Hosted(dict[ShardId, Any]):
        looks = 0

        def items(self) -> Any:
            self.looks += 1
            return super().items()

    shards = [ShardId(number) for number in range(1, 51)]
    info, pieces = SimpleNamespace(range_version=1), SimpleNamespace(space=1)
    machine = SimpleNamespace(
        counter=1, spaces=pieces, descriptor=info, rows=UNTOUCHED, row_ranges=lambda: [(b"r", b"s")]
    )
    hosted = Hosted((shard, SimpleNamespace(machine=machine)) for shard in shards)
    census = RowCounter(MemoryEngine())
    while census.go_on(hosted, 10_000, busy=False):
        pass
    assert sorted(census.counted) == shards
    assert hosted.looks <= 2


def test_shard_stats_contain_size_and_request_rate() -> None:
    trio = Trio()
    name = trio.leader()
    node = trio.machines[name].node
    puts = (Put(b"k", b"v"),) * 3
    trio.answer(name, WriteGroup(1, SHARD, 1, 5_000, bytes(5) + b"a" + CLIENT + CLIENT, 1, 1, MAJORITY, False, puts))
    assert node.request_sampler.counts == {SHARD: 3}
    while node.run_background_work():
        pass
    asked = RequestSampler(node.row_counter.add_estimate)
    told = ShardStatsCollector(node.host, node.row_counter, asked)
    assert [size.requests for size in told()] == [-1]  # the time since it leads is unknown
    for _ in range(10):
        asked.counts[SHARD] = 3_000
        trio.pass_ms(1_000, step_ms=100)
        (size,) = told()
    assert size.requests == pytest.approx(3_000, rel=0.1)
    assert asked.counts == {}


def test_shard_is_too_fast_if_its_writes_during_a_copy_fill_half_of_the_kept_log() -> None:
    trio = Trio()
    name = trio.leader()
    node = trio.machines[name].node
    trio.answer(
        name,
        WriteGroup(
            1, SHARD, 1, 5_000, bytes(5) + b"a" + CLIENT + CLIENT, 1, 1, MAJORITY, False, (Put(b"k", bytes(500)),)
        ),
    )
    assert node.request_sampler.written[SHARD] > 500
    sampler = RequestSampler(node.row_counter.add_estimate)
    collector = ShardStatsCollector(node.host, node.row_counter, sampler)
    for _ in range(6):
        sampler.proposed(SHARD, 2**20)
        trio.pass_ms(1_000, step_ms=100)
        collector()
    assert collector.too_fast([ShardStats(SHARD, 1, b"", 2 * 2**30)]) == ()  # 32 s at 1 MiB/s
    assert collector.too_fast([ShardStats(SHARD, 1, b"", 4 * 2**30)]) == (SHARD,)


class Filled:
    """A shard that is counted while it is empty. Constant writes then prevent another count."""

    def __init__(self) -> None:
        self.trio = Trio()
        self.name = self.trio.leader()
        self.node = self.trio.machines[self.name].node
        self._first = 1
        self.count()

    def count(self) -> None:
        self.trio.pass_ms(6_000, step_ms=50)
        while self.node.run_background_work():
            pass

    def write(self, *operations: Operation) -> None:
        for start in range(0, len(operations), 100):
            some = operations[start : start + 100]
            client = bytes(5) + b"a" + CLIENT + CLIENT
            group = WriteGroup(1, SHARD, 1, 5_000, client, self._first, self._first, MAJORITY, False, some)
            self._first += len(some)
            self.trio.answer(self.name, group)

    def sizes(self) -> dict[ShardId, ShardStats]:
        return {
            size.shard: size
            for size in ShardStatsCollector(self.node.host, self.node.row_counter, self.node.request_sampler)()
        }

    def split(self, at: bytes) -> None:
        self.trio.split(at)
        self.trio.run(lambda: ShardId(2) in self.sizes())


ROWS = [b"%05d" % number for number in range(10_000)]
ROW_BYTES = 5 + 9 + 100
PUTS = tuple(Put(key, bytes(100)) for key in ROWS)


def test_size_without_new_count_grows_with_writes() -> None:
    filled = Filled()
    assert filled.sizes()[SHARD].bytes == 0
    filled.write(*PUTS)
    size = filled.sizes()[SHARD]
    assert size.bytes == pytest.approx(len(ROWS) * ROW_BYTES, rel=0.2)
    assert int(size.size_split_key) == pytest.approx(len(ROWS) / 2, abs=len(ROWS) / 8)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("operations", "left"),
    [
        (PUTS, 1.0),
        (tuple(PutIf(key, bytes(100), 1_000_000) for key in ROWS), 1.0),
        (tuple(Delete(key) for key in ROWS[::2]), 0.5),
        (tuple(Delete(key, 1_000_000) for key in ROWS[::2]), 1.0),
        (tuple(Put(key, bytes(214)) for key in ROWS), 2.0),
        (tuple(Increment(b"n" + key, 1) for key in ROWS), 1 + 16 / ROW_BYTES),
    ],
    ids=["the same again", "refused", "deleted", "not deleted", "longer", "counted up"],
)
def test_overwritten_rows_add_only_their_growth(operations: tuple[Operation, ...], left: float) -> None:
    filled = Filled()
    filled.write(*PUTS)
    filled.count()
    assert filled.sizes()[SHARD].bytes == len(ROWS) * ROW_BYTES
    filled.write(*operations)
    assert filled.sizes()[SHARD].bytes == pytest.approx(left * len(ROWS) * ROW_BYTES, rel=0.12)


def test_writes_during_count_are_added_to_it() -> None:
    filled = Filled()
    filled.write(*PUTS[:5_000])
    filled.trio.pass_ms(21_000, step_ms=50)
    assert filled.node.run_background_work(busy=True)
    filled.write(*PUTS[5_000:])
    while filled.node.run_background_work(busy=True):
        pass
    assert filled.sizes()[SHARD].bytes == pytest.approx(len(ROWS) * ROW_BYTES, rel=0.12)


def test_split_divides_known_size_between_halves() -> None:
    filled = Filled()
    filled.write(*PUTS)
    filled.count()
    filled.split(ROWS[4_000])
    left, right = filled.sizes()[SHARD], filled.sizes()[ShardId(2)]
    assert (left.range_version, right.range_version) == (2, 2)
    assert left.bytes == pytest.approx(4_000 * ROW_BYTES, rel=0.1)
    assert right.bytes == pytest.approx(6_000 * ROW_BYTES, rel=0.1)
    assert int(left.size_split_key) == pytest.approx(2_000, abs=500)
    assert int(right.size_split_key) == pytest.approx(7_000, abs=500)
    filled.count()
    assert filled.sizes()[ShardId(2)].bytes == 6_000 * ROW_BYTES


@pytest.mark.interpreted
def test_shards_are_counted_in_turn_under_load() -> None:
    """All shards are written constantly. The first is so large that all are due again before its count ends."""
    rows, shards = MemoryEngine(), (1, 2, 3)
    for shard in shards:
        rows.apply({b"r%d %06d" % (shard, key): b"value" for key in range(80_000 if shard == 1 else 10)})
    machines = [
        SimpleNamespace(
            counter=0,
            spaces=SimpleNamespace(space=shard),
            descriptor=SimpleNamespace(range_version=1),
            rows=UNTOUCHED,
            row_ranges=lambda shard=shard: ((b"r%d" % shard, b"r%d" % (shard + 1)),),
        )
        for shard in shards
    ]
    hosted: Any = {shard: SimpleNamespace(machine=one) for shard, one in zip(shards, machines, strict=True)}
    census = RowCounter(rows)
    for now_ms in range(0, 30_000, 20):
        for machine in machines:
            machine.counter += 1
        census.go_on(hosted, now_ms, busy=True)
    assert set(census.counted) == set(shards)


class Read(MemoryEngine):
    """Rows that count the bytes that are read."""

    size = 0

    def scan(self, start: bytes, end: bytes, *, reverse: bool = False) -> Iterator[tuple[bytes, bytes]]:
        for key, value in super().scan(start, end, reverse=reverse):
            self.size += len(value)
            yield key, value


@pytest.mark.parametrize("what", ["counted", "weighed"])
def test_slice_of_large_rows_is_bounded_in_bytes(what: str) -> None:
    rows, large = Read(), 100_000
    rows.apply({b"r%03d" % number: bytes(large) for number in range(100)})
    machine: Any = SimpleNamespace(
        counter=0,
        spaces=SimpleNamespace(space=1),
        session_space=1,
        descriptor=SimpleNamespace(range_version=1),
        rows=UNTOUCHED,
        row_ranges=lambda: [(b"r", b"s")],
        kept_changes=lambda: iter(()),
    )
    hosted: Any = {SHARD: SimpleNamespace(machine=machine)}
    merge: Any = SimpleNamespace(number=1, bytes_max=10**9)
    census, weighing = RowCounter(rows), MergeSizeCheck(rows, machine, merge)
    is_more = True
    while is_more:
        before = rows.size
        is_more = census.go_on(hosted, 10_000, busy=False) if what == "counted" else weighing.step() is None
        assert rows.size - before < SLICE_BYTES + large
    assert rows.size == 100 * large
    assert census.counted == ({SHARD: 100} if what == "counted" else {})


def large_and_small() -> tuple[Read, Any, Any]:
    """The engine, a shard of 10,000 rows, and both shards by number."""
    rows = Read()
    rows.apply({row_key(1, b"%06d" % number): b"v" for number in range(10_000)} | {row_key(2, b"k"): b"v"})
    hosted = {
        shard: SimpleNamespace(
            machine=SimpleNamespace(
                counter=0,
                spaces=SimpleNamespace(space=shard),
                descriptor=SimpleNamespace(range_version=1),
                rows=UNTOUCHED,
                row_ranges=lambda shard=shard: [row_range(shard, b"", b"")],
            )
        )
        for shard in (1, 2)
    }
    return rows, hosted[1].machine, hosted


@pytest.mark.interpreted
def test_long_count_continues_by_key_and_is_repeated_after_an_eighth(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(row_counter, "_ROWS_PER_MS", 1)
    rows, large, hosted = large_and_small()
    census, now_ms = RowCounter(rows), 0
    while ShardId(2) not in census.counted:
        census.go_on(hosted, now_ms := now_ms + 1_000, busy=False)
    assert SHARD not in census.counted, "the small shard has waited for the large one"
    while SHARD not in census.counted:
        census.go_on(hosted, now_ms := now_ms + 1_000, busy=False)
    assert (census.counted[SHARD], rows.size) == (10_000, 10_001)
    large.counter += 1
    while census.go_on(hosted, now_ms := now_ms + 1, busy=False) or rows.size < 20_000:
        pass
    large.counter += 1_200
    assert not census.go_on(hosted, now_ms + 6_000, busy=False)
    large.counter += 50
    assert census.go_on(hosted, now_ms + 7_000, busy=False)
