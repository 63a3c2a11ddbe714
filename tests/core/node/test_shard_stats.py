"""Row counts, size estimates and the middle key of shards."""

from collections.abc import Iterator
from itertools import accumulate
from types import SimpleNamespace
from typing import Any

import pytest

from tests.core.node.three_nodes import CLIENT, SHARD, Trio
from zkv.core.node.merge.merge_source import MergeSizeCheck
from zkv.core.node.stats.request_sampler import RequestSampler
from zkv.core.node.stats.shard_stats import ShardStatsCollector
from zkv.core.protocol.messages import ShardStats
from zkv.core.shard.commands import MAJORITY, Put, ScanGroup, WriteGroup
from zkv.core.shard.resumable_scan import Tombstones
from zkv.core.shard.space_map import SLICE_BYTES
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
    trio.pass_ms(2_200, step_ms=50)
    (size,) = ShardStatsCollector(node.host, RequestSampler())()
    assert (size.shard, size.range_version) == (SHARD, 1)
    before = list(accumulate((value + 4 + 9 for value in values), initial=0))
    assert size.bytes == before[-1]
    off = [abs(place - size.bytes / 2) for place in before[:-1]]
    assert off[keys.index(size.size_split_key.ljust(4, b"0"))] <= min(off) + 5_000


def test_follower_reports_no_shard_stats() -> None:
    trio = Trio()
    name = trio.leader()
    other = trio.machines[trio.others(name)[0]].node
    trio.pass_ms(2_200, step_ms=50)
    assert ShardStatsCollector(other.host, other.request_sampler)() == ()


def test_shard_stats_contain_size_and_request_rate() -> None:
    trio = Trio()
    name = trio.leader()
    node = trio.machines[name].node
    puts = (Put(b"k", b"v"),) * 3
    trio.answer(name, WriteGroup(1, SHARD, 1, 5_000, bytes(5) + b"a" + CLIENT + CLIENT, 1, 1, MAJORITY, False, puts))
    assert node.request_sampler.counts == {SHARD: 3}
    trio.pass_ms(2_200, step_ms=50)
    asked = RequestSampler()
    told = ShardStatsCollector(node.host, asked)
    assert [size.requests for size in told()] == [-1]  # the time since it leads is unknown
    for _ in range(10):
        asked.counts[SHARD] = 3_000
        trio.pass_ms(1_000, step_ms=100)
        (size,) = told()
    assert size.requests == pytest.approx(3_000, rel=0.1)
    assert asked.counts == {}


def test_a_scan_counts_by_its_rows() -> None:
    trio = Trio()
    name = trio.leader()
    puts = tuple(Put(b"%d" % number, b"v") for number in range(40))
    trio.answer(name, WriteGroup(1, SHARD, 1, 5_000, bytes(5) + b"a" + CLIENT + CLIENT, 1, 1, MAJORITY, False, puts))
    trio.answer(name, ScanGroup(2, SHARD, 1, 1_000, False, b"", b"", b"", 100, False))
    assert trio.machines[name].node.request_sampler.counts == {SHARD: 40 + 1 + 10}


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
    sampler = RequestSampler()
    collector = ShardStatsCollector(node.host, sampler)
    for _ in range(6):
        sampler.proposed(SHARD, 2**20)
        trio.pass_ms(1_000, step_ms=100)
        collector()
    assert collector.too_fast([ShardStats(SHARD, 1, b"", 2 * 2**30)]) == ()  # 32 s at 1 MiB/s
    assert collector.too_fast([ShardStats(SHARD, 1, b"", 4 * 2**30)]) == (SHARD,)


class Read(MemoryEngine):
    """Rows that count the bytes that are read."""

    size = 0

    def scan(self, start: bytes, end: bytes, *, reverse: bool = False) -> Iterator[tuple[bytes, bytes]]:
        for key, value in super().scan(start, end, reverse=reverse):
            self.size += len(value)
            yield key, value


def test_slice_of_large_rows_is_bounded_in_bytes() -> None:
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
    merge: Any = SimpleNamespace(number=1, bytes_max=10**9)
    weighing = MergeSizeCheck(rows, machine, merge)
    is_more = True
    while is_more:
        before = rows.size
        is_more = weighing.step() is None
        assert rows.size - before < SLICE_BYTES + large
    assert rows.size == 100 * large
