"""Keys that scatter the key groups of a range table over its shards, while each key group stays in order.

Without this, keys that rise, such as dates or counters, would all be written to one shard.
"""

from typing import Final

from zkv import limits
from zkv.core.client.operations import Bytes, plain_bytes
from zkv.core.shardmap.key_groups import group_start
from zkv.core.shardmap.partitioner import HASH_SLOTS, hash_slot
from zkv.errors import InvalidRequest

_SPREAD_CHARACTERS: Final = b"0123456789abcdef."


def spread(key: Bytes, delimiter: Bytes = "/") -> bytes:
    """Return the key with a hash in front, which scatters rising keys: b"user7/cart" becomes b"81ac.user7/cart".

    Keys that are equal up to the first delimiter get the same hash, and so stay together. Use the delimiter of the
    table.
    """
    byte = plain_bytes(delimiter, "delimiter")
    if len(byte) != 1 or byte in _SPREAD_CHARACTERS:
        raise InvalidRequest(f"the delimiter must be one byte, and no hexadecimal digit or dot, not {delimiter!r}")
    plain = plain_bytes(key, "key")
    return b"%04x.%b" % (hash_slot(group_start(plain, byte)), plain)


def spread_splits(count: int) -> tuple[bytes, ...]:
    """Return the split points with which a table of spread keys begins with `count` equal shards."""
    if type(count) is not int or not 1 <= count <= limits.SHARDS_PER_TABLE_MAX:
        raise InvalidRequest(f"a table has 1 to {limits.SHARDS_PER_TABLE_MAX} shards, not {count!r}")
    return tuple(b"%04x" % (number * HASH_SLOTS // count) for number in range(1, count))
