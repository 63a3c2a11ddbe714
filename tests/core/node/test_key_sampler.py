"""Samples of requested keys, and the key that halves the requests."""

from collections import Counter

import pytest

from tests.core.node.three_nodes import SHARD, Trio
from zkv.core.node.stats.key_sampler import FRESH_MAX, KEPT, KEY_BYTES_MAX, KeySampler
from zkv.core.node.stats.load_split import ENOUGH, READ
from zkv.core.node.stats.request_sampler import SAMPLE_INTERVAL, RequestSampler
from zkv.core.shard.atomic_batch import AtomicBatch, AtomicGroup, CheckRange, CheckVersion, PutWithTtl
from zkv.core.shard.commands import MAJORITY, Put, ReadGroup, ScanGroup, WriteGroup
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shardmap.messages import Partitioner
from zkv.core.shardmap.partitioner import partition_of
from zkv.ids import ShardId

LED = {SHARD: 1}


@pytest.fixture
def machine() -> ShardStateMachine:
    trio = Trio()
    machine = trio.machines[trio.leader()].node.host.hosted[SHARD].machine
    assert machine is not None
    return machine


def reads(*keys: bytes, shard: ShardId = SHARD) -> ReadGroup:
    return ReadGroup(1, shard, 1, 1_000, False, keys)


def add(samples: KeySampler, key: bytes) -> None:
    if samples.lot(SHARD).wants_next():
        samples.lot(SHARD).add(key, key, key, READ, READ)


def sampled(keys: list[bytes], *, looks: int = 2) -> KeySampler:
    samples = KeySampler()
    samples.look(LED)
    for _ in range(looks):
        for key in keys:
            add(samples, key)
        samples.look(LED)
    return samples


def halved(samples: KeySampler, delimiter: bytes = b"") -> tuple[int, bytes]:
    asked = RequestSampler()
    asked.samples = samples
    return asked.split_key(SHARD, "t", delimiter, ())


def test_median_key_halves_requests_not_the_range() -> None:
    rare = [b"%03d" % number for number in range(0, 900, 100)]
    hot = [b"9%02d" % number for number in range(50)]
    count, key = halved(sampled(rare + hot))
    assert count == 2 * len(rare + hot)
    assert b"915" <= key <= b"925"


@pytest.mark.parametrize(
    ("keys", "expected"),
    [
        ([b"a"] * 30 + [b"b"] * 30, b"b"),
        ([b"a"] * 16 + [b"b"] * 44, b"b"),
        ([b"a"] * 10 + [b"b"] * 50, b""),
        ([b"a"] * 50 + [b"b"] * 10, b""),
        ([b"b"] * 60, b""),
        ([b"a"] * 28 + [b"b"] * 4 + [b"c"] * 28, b"b"),
        ([b"a"] * 10 + [b"b"] * 40 + [b"c"] * 10, b""),
    ],
    ids=["two", "a quarter and more", "too few below", "too few above", "one", "thirds", "one has most"],
)
def test_median_key_with_too_small_half_is_empty(keys: list[bytes], expected: bytes) -> None:
    assert halved(sampled(keys))[1] == expected


@pytest.mark.parametrize("step", [1, -1])
def test_ascending_or_descending_keys_have_no_split_key(step: int) -> None:
    assert halved(sampled([b"%03d" % number for number in range(100)][::step], looks=1)) == (100, b"")


def test_two_ascending_sequences_are_separated() -> None:
    keys = [b"%b%03d" % (name, number) for number in range(50) for name in (b"a", b"b")]
    assert halved(sampled(keys, looks=1))[1] == b"b0"


def test_sample_with_too_few_keys_is_empty() -> None:
    keys = [b"%d" % number for number in range(ENOUGH // 2)]
    assert halved(sampled(keys[:-1])) == (0, b"")
    assert halved(sampled(keys))[0] == ENOUGH


def test_sample_covers_last_intervals_and_is_bounded() -> None:
    samples = sampled([b"a"] * 10_000, looks=3 * KEPT)
    count, _ = halved(samples)
    assert ENOUGH <= count <= KEPT * 2 * FRESH_MAX
    for _ in range(KEPT):
        for number in range(60):
            add(samples, b"z%02d" % number)
        samples.look(LED)
    count, key = halved(samples)
    assert count == 60 * KEPT
    assert b"z25" <= key <= b"z35"


def test_sampled_keys_at_any_rate_have_even_distances() -> None:
    first, second = [b"a"] * 4_000, [b"b"] * 4_000
    samples = sampled(first + second)
    lot = Counter(samples.keys(SHARD))
    assert lot[b"a"] == pytest.approx(lot[b"b"], rel=0.1)


def test_sample_after_range_change_is_reset() -> None:
    samples = sampled([b"%03d" % number for number in range(200)])
    assert halved(samples)[1]
    add(samples, b"250")
    samples.look({SHARD: 2})
    assert halved(samples) == (0, b"")


def test_sample_after_leadership_loss_is_removed() -> None:
    samples = sampled([b"%03d" % number for number in range(200)])
    samples.look({})
    samples.look(LED)
    assert halved(samples) == (0, b"")


def test_long_key_in_sample_is_cut() -> None:
    long = [bytes([number]) * 4_096 for number in range(1, 100)]
    assert {len(key) for key in sampled(long).keys(SHARD)} == {KEY_BYTES_MAX}


def noted(asked: RequestSampler) -> list[bytes]:
    asked.samples.look(LED)
    return asked.samples.keys(SHARD)


@pytest.mark.parametrize("size", [1, 2, 3, 16, 31, 64, 1_000])
def test_batch_positions_are_sampled_equally_often(machine: ShardStateMachine, size: int) -> None:
    asked = RequestSampler()
    batch = reads(*(b"%03d" % number for number in range(size)))
    found: Counter[bytes] = Counter()
    for _ in range(64):
        asked.samples.look(LED)
        for _ in range(60 * SAMPLE_INTERVAL // size + 1):
            asked.take(batch, machine)
        found.update(noted(asked))
        asked.samples = KeySampler()
    assert found.total() >= 64 * 40
    below = sum(count for key, count in found.items() if int(key) < size // 2) / found.total()
    assert below == pytest.approx(size // 2 / size, abs=0.06)


def test_one_operation_per_interval_is_sampled(machine: ShardStateMachine) -> None:
    asked = RequestSampler()
    asked.samples.look(LED)
    for _ in range(1_000):
        asked.take(reads(b"a", b"b"), machine)
    assert asked.counts == {SHARD: 2_000}
    assert len(noted(asked)) == pytest.approx(2_000 / SAMPLE_INTERVAL, rel=0.3)


def test_writes_and_scans_are_sampled(machine: ShardStateMachine) -> None:
    asked = RequestSampler()
    asked.every = 1
    asked.samples.look(LED)
    asked.take(WriteGroup(1, SHARD, 1, 1_000, b"c" * 16, 1, 1, MAJORITY, False, (Put(b"w", b"v"),)), machine)
    asked.take(ScanGroup(1, SHARD, 1, 1_000, False, b"s", b"", b"", 10, False), machine)
    assert noted(asked) == [b"w", b"s"]


def test_atomic_batches_are_sampled_by_partition_key(machine: ShardStateMachine) -> None:
    machine.partition = partition = partition_of(Partitioner.HASH)
    asked = RequestSampler()
    asked.every = 1
    asked.samples.look(LED)
    first = AtomicBatch(1, (CheckVersion(b"c", 0), CheckRange(b"r", b"s", 0, 0)))
    second = AtomicBatch(3, (PutWithTtl(b"t", bytes(1_000), 5_000),))
    asked.take(AtomicGroup(1, SHARD, 1, 1_000, b"c" * 16, 1, MAJORITY, False, (first, second)), machine)
    asked.take(reads(b"g"), machine)
    assert noted(asked) == [partition(b"c"), b"r", partition(b"t"), partition(b"g")]


def test_sampled_split_key_with_delimiter_begins_group() -> None:
    groups = sampled([b"%d/%02d" % (number % 3, number) for number in range(99)])
    assert halved(groups, b"/")[1] in (b"1/", b"2/")
    assert halved(sampled([b"a/%02d" % number for number in range(99)]), b"/")[1] == b""
