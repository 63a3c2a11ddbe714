"""Shortens the key of an automatic split. Each user can read the shard map, and a whole key can be a session token."""

from bisect import bisect_right

from zkv.core.formats.tables import is_of_gateways
from zkv.core.shardmap.key_groups import group_start
from zkv.core.shardmap.partitioner import SLOT_BYTES


def shortened(key: bytes, previous: bytes, table: str) -> bytes:
    """Return the key's shortest prefix above `previous`, which is the next lower key that is known.

    The prefix keeps the slot of a hash table, and the key group in a table of gateways or apps, whose borders are read
    for these. It continues past zero bytes, which may lead to the pieces of a large value.
    """
    above = bisect_right(range(len(key)), previous, key=lambda end: key[:end])
    length = len(key) - len(key[above - 1 :].lstrip(b"\0")) + 1
    return key[: max(length, len(group_start(key, b"/")) if is_of_gateways(table) else SLOT_BYTES)]
