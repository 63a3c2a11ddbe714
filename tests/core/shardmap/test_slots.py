"""Slots as borders of the shards of a hash table."""

import pytest
from msgspec import structs

from tests.core.coordinator.builders import shard
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shardmap.messages import Partitioner
from zkv.core.shardmap.partitioner import HASH_SLOTS, hash_slot
from zkv.core.shardmap.slots import border_at, key_at, key_in_slot, nearest_split_key, slots_of

pytestmark = pytest.mark.rule(55)


def hash_shard(start: bytes, end: bytes) -> ShardDescriptor:
    return structs.replace(shard(1, start, end), partitioner=Partitioner.HASH)


def test_key_in_slot_has_that_slot() -> None:
    slots = [*range(0, HASH_SLOTS, 97), HASH_SLOTS - 1]
    assert [hash_slot(key_in_slot(slot)) for slot in slots] == slots


@pytest.mark.parametrize("start", [b"", b"\0\1", b"\x80\0", b"\xff\xff"])
def test_key_at_start_of_shard_names_its_border(start: bytes) -> None:
    assert border_at(Partitioner.HASH, key_at(hash_shard(start, b""))) == start


def test_outer_shards_have_the_outer_slots() -> None:
    assert slots_of(hash_shard(b"", b"\1\0")) == range(256)
    assert slots_of(hash_shard(b"\1\0", b"")) == range(256, HASH_SLOTS)


@pytest.mark.parametrize(
    ("start", "end", "at", "expected"),
    [
        (b"", b"", b"\5\6key", b"\5\6"),
        (b"", b"", b"\0\0key", b"\0\1"),
        (b"\5\6", b"\5\x08", b"\5\6key", b"\5\7"),
        (b"\5\6", b"\5\7", b"\5\6key", b""),
        (b"\xff\xff", b"", b"\xff\xffkey", b""),
        (b"\5\6", b"\5\x08", b"\1\1key", b""),
        (b"", b"", b"", b""),
    ],
    ids=["down", "slot 0", "first slot", "one slot", "last slot", "outside", "no key"],
)
def test_split_key_begins_a_slot_inside_the_shard(start: bytes, end: bytes, at: bytes, expected: bytes) -> None:
    assert nearest_split_key(hash_shard(start, end), at, b"") == expected
