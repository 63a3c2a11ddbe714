"""The slots of a hash table as borders of its shards. A shard begins only where a slot begins (rule 55)."""

from typing import Final

from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shardmap.key_groups import split_key_between_groups
from zkv.core.shardmap.messages import Partitioner
from zkv.core.shardmap.partitioner import HASH_SLOTS, SLOT_BYTES, hash_slot

_CRC_POLYNOMIAL: Final = 0xEDB8_8320
_CRC_BITS: Final = 32
_CRC_MASK: Final = 0xFFFF_FFFF


def slot_of(partition_key: bytes) -> int:
    """Return the slot of a partition key. That of b"" is 0."""
    return int.from_bytes(partition_key[:SLOT_BYTES].ljust(SLOT_BYTES, b"\0"), "big")


def slot_start(slot: int) -> bytes:
    """Return the start of a shard that begins with this slot. The first shard of a table starts at b""."""
    return slot.to_bytes(SLOT_BYTES, "big") if slot else b""


def slots_of(info: ShardDescriptor) -> range:
    """Return the slots of a shard of a hash table."""
    return range(slot_of(info.start), slot_of(info.end) if info.end else HASH_SLOTS)


def key_in_slot(slot: int) -> bytes:
    """Return a key in this slot: the four bytes whose CRC-32 is the slot, found by running the CRC backwards."""
    register = slot ^ _CRC_MASK
    for _ in range(_CRC_BITS):
        register = (register ^ _CRC_POLYNOMIAL) << 1 | 1 if register >> (_CRC_BITS - 1) else register << 1
    return (register ^ _CRC_MASK).to_bytes(_CRC_BITS // 8, "little")


def border_at(partitioner: Partitioner, key: bytes) -> bytes:
    """Return the shard border for a split or merge at a user's key.

    In a range table it is the key itself. In a hash table it is the start of the key's slot.
    """
    return slot_start(hash_slot(key)) if partitioner == Partitioner.HASH else key


def key_at(info: ShardDescriptor) -> bytes:
    """Return a user key that `border_at` maps to the start of the shard.

    The first shard of a range table starts at the empty key, which no row has, and gets a zero byte.
    """
    return key_in_slot(slot_of(info.start)) if info.partitioner == Partitioner.HASH else info.start or b"\0"


def nearest_split_key(info: ShardDescriptor, at: bytes, delimiter: bytes) -> bytes:
    """Return the key nearest to the partition key `at` at which the shard can be split. b"": there is none.

    In a hash table it is the beginning of the slot of `at`, or of the next slot if the shard begins there.
    """
    if info.partitioner != Partitioner.HASH or not at:
        return split_key_between_groups(at, info.start, info.end, delimiter)
    slots, slot = slots_of(info), slot_of(at)
    slot += slot == slots.start
    return slot_start(slot) if slot in slots else b""
