"""Maps keys to partition keys and ranges: scattered in a `hash` table, ordered in a `range` table.

A shard owns a range of partition keys. Split, merge, move and scan are therefore the same for both partitioners.
"""

from collections.abc import Callable
from itertools import pairwise
from operator import itemgetter
from typing import Final
from zlib import crc32

from zkv import limits
from zkv.core.shardmap.messages import Partitioner
from zkv.errors import InvalidRequest

HASH_SLOTS: Final = 65_536
SLOT_BYTES: Final = 2

KeyRange = tuple[bytes, bytes]  # start <= partition key < end; an end of b"" means no end


def hash_slot(key: bytes) -> int:
    """Return the slot of a key, 0 to 65,535: the low half of its CRC-32.

    Measured: with the low half, 10,000 numbered keys over 12 shards stay within 5 % of even. The high half and a
    multiplicative mix are worse on short decimal keys.
    """
    return crc32(key) & 0xFFFF


def hash_partition(key: bytes) -> bytes:
    """Return the partition key in a `hash` table."""
    return (crc32(key) & 0xFFFF).to_bytes(2, "big") + key


def _range_partition(key: bytes) -> bytes:
    return key


def partition_of(partitioner: Partitioner) -> Callable[[bytes], bytes]:
    """Return the function from user key to partition key of a table, for loops over many keys of one table."""
    return hash_partition if partitioner == Partitioner.HASH else _range_partition


def partition_key(partitioner: Partitioner, key: bytes) -> bytes:
    """Return the partition key. `hash`: the slot as 2 bytes (big-endian), then the key. `range`: the key."""
    if partitioner == Partitioner.HASH:
        return hash_partition(key)
    return key


def user_key(partitioner: Partitioner, partition: bytes) -> bytes:
    """Return the user key inside a partition key: the inverse of `partition_key`."""
    return partition[SLOT_BYTES:] if partitioner == Partitioner.HASH else partition


def user_key_of(partitioner: Partitioner) -> Callable[[bytes], bytes]:
    """Return `user_key` for a table, for loops over many keys of one table."""
    return itemgetter(slice(SLOT_BYTES if partitioner == Partitioner.HASH else 0, None))


def after_prefix(prefix: bytes) -> bytes:
    """The lowest key above all keys with this prefix; b"" if there is none."""
    stripped = prefix.rstrip(b"\xff")
    return stripped[:-1] + bytes([stripped[-1] + 1]) if stripped else b""


def initial_ranges(partitioner: Partitioner, shards: int, splits: tuple[bytes, ...] = ()) -> tuple[KeyRange, ...]:
    """Return the ranges of a new table, in order, without gaps.

    `hash`: the slots are divided evenly into `shards`. `range`: the keys are divided at `splits` (rising, none empty).
    `shards` is then 0, 1 (without splits) or the number of splits plus one. Raises InvalidRequest for arguments that do
    not fit together.
    """
    if partitioner == Partitioner.HASH:
        cuts = _hash_cuts(shards, splits)
    else:
        cuts = _range_cuts(shards, splits)
    bounds = (b"", *cuts, b"")
    return tuple(pairwise(bounds))


def _hash_cuts(shards: int, splits: tuple[bytes, ...]) -> tuple[bytes, ...]:
    if splits:
        raise InvalidRequest("split points are for range tables: a hash table is divided by slots")
    if not 1 <= shards <= limits.SHARDS_PER_TABLE_MAX:
        raise InvalidRequest(f"a table has 1 to {limits.SHARDS_PER_TABLE_MAX} shards, not {shards}")
    return tuple((number * HASH_SLOTS // shards).to_bytes(SLOT_BYTES, "big") for number in range(1, shards))


def _range_cuts(shards: int, splits: tuple[bytes, ...]) -> tuple[bytes, ...]:
    if len(splits) >= limits.SHARDS_PER_TABLE_MAX:
        raise InvalidRequest(f"a table has at most {limits.SHARDS_PER_TABLE_MAX} shards, not {len(splits) + 1}")
    if any(not split or len(split) > limits.KEY_BYTES_MAX for split in splits):
        raise InvalidRequest(f"a split point is a key of 1 to {limits.KEY_BYTES_MAX} bytes")
    if any(first >= second for first, second in pairwise(splits)):
        raise InvalidRequest("split points must rise, each greater than the one before")
    if sum(map(len, splits)) > limits.SPLIT_POINTS_BYTES_MAX:
        raise InvalidRequest(f"the split points of a table have at most {limits.SPLIT_POINTS_BYTES_MAX} bytes together")
    if shards not in (0, len(splits) + 1):
        raise InvalidRequest(f"{len(splits)} split points make {len(splits) + 1} shards, not {shards}")
    return splits
