import zlib
from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from zkv.core.shardmap.messages import Partitioner
from zkv.core.shardmap.partitioner import hash_slot, initial_ranges, partition_key, partition_of, user_key, user_key_of
from zkv.errors import InvalidRequest

HASH, RANGE = Partitioner.HASH, Partitioner.RANGE


@pytest.mark.parametrize(
    ("key", "slot"),
    [(b"", 0), (b"a", 0xBE43), (b"123456789", 0x3926), (b"user:42", 0x0D86), (b"\xff\x00", 0xEF8D)],
)
def test_hash_slots_are_fixed(key: bytes, slot: int) -> None:
    assert hash_slot(key) == slot
    assert partition_key(HASH, key) == bytes((slot >> 8, slot & 255)) + key


def test_range_partition_key_is_the_user_key() -> None:
    assert partition_key(RANGE, b"user:42") == b"user:42"


@given(st.binary(min_size=1, max_size=40), st.sampled_from(Partitioner))
def test_user_key_is_recovered_from_partition_key(key: bytes, partitioner: Partitioner) -> None:
    assert user_key(partitioner, partition_key(partitioner, key)) == key
    assert user_key_of(partitioner)(partition_key(partitioner, key)) == key
    assert partition_of(partitioner)(key) == partition_key(partitioner, key)
    assert hash_slot(key) == zlib.crc32(key) % 65_536


def test_three_hash_shards_divide_slots_in_thirds() -> None:
    assert initial_ranges(HASH, 3) == ((b"", b"\x55\x55"), (b"\x55\x55", b"\xaa\xaa"), (b"\xaa\xaa", b""))


@pytest.mark.parametrize("shards", [1, 2, 3, 7, 12, 64, 1000, 4096])
def test_hash_ranges_are_even_and_without_gaps(shards: int) -> None:
    ranges = initial_ranges(HASH, shards)
    assert len(ranges) == shards
    assert (ranges[0][0], ranges[-1][1]) == (b"", b"")
    assert all(first[1] == second[0] for first, second in pairwise(ranges))
    edges = [0, *(int.from_bytes(start, "big") for start, _ in ranges[1:]), 65_536]
    assert {high - low for low, high in pairwise(edges)} <= {65_536 // shards, 65_536 // shards + 1}


def test_numbered_keys_are_spread_evenly_over_shards() -> None:
    counts = [0] * 12
    for number in range(10_000):
        counts[hash_slot(b"key%d" % number) * 12 // 65_536] += 1
    assert sum(counts) == 10_000
    assert max(abs(count * 12 / 10_000 - 1) for count in counts) < 0.1


def test_range_table_starts_with_given_splits() -> None:
    assert initial_ranges(RANGE, 0) == ((b"", b""),)
    assert initial_ranges(RANGE, 1) == ((b"", b""),)
    assert initial_ranges(RANGE, 0, (b"g", b"p")) == ((b"", b"g"), (b"g", b"p"), (b"p", b""))
    assert initial_ranges(RANGE, 3, (b"g", b"p")) == initial_ranges(RANGE, 0, (b"g", b"p"))


@pytest.mark.parametrize(
    ("partitioner", "shards", "splits", "reason"),
    [
        (HASH, 2, (b"a",), "for range tables"),
        (HASH, 0, (), "1 to 4096 shards, not 0"),
        (HASH, 4097, (), "1 to 4096 shards, not 4097"),
        (RANGE, 0, (b"b", b"a"), "must rise"),
        (RANGE, 0, (b"a", b"a"), "must rise"),
        (RANGE, 0, (b"",), "1 to 4096 bytes"),
        (RANGE, 0, (b"x" * 4097,), "1 to 4096 bytes"),
        (RANGE, 4, (b"a", b"b"), "make 3 shards, not 4"),
        (RANGE, 5, (), "make 1 shards, not 5"),
    ],
)
def test_inconsistent_arguments_are_rejected_with_reason(
    partitioner: Partitioner, shards: int, splits: tuple[bytes, ...], reason: str
) -> None:
    with pytest.raises(InvalidRequest, match=reason):
        initial_ranges(partitioner, shards, splits)
