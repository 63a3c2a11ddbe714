"""The log entry that evicts rows from a table above its quota (rule 53).

For readers and changefeeds, an evicted row has expired early. The shard clock does not move.
"""

import re
from collections.abc import Callable, Iterator
from typing import Final

import msgspec

from zkv.core.message import Message
from zkv.core.shard.commands import Count
from zkv.core.shard.key_layout import FLAGS_AT, HAS_EXPIRY, VERSION_BYTES
from zkv.core.shard.row_writes import ReadRow

# The host and the process. A random text and the user of an HTTP lock can follow.
_LOCK_OWNER: Final = re.compile(rb"[^:\s]{0,255}:\d{1,7}(?:\Z|:[0-9a-f]{16})")


class EvictRows(Message, frozen=True, gc=False):
    """Log entry: delete each of these rows, by partition key, if it still has this version and is not locked.

    `needs_ttl`: also keep a row that has lost its TTL. The entry has no effect on another range version.
    """

    range_version: int
    needs_ttl: bool
    rows: tuple[tuple[bytes, Count], ...]


encode = msgspec.msgpack.Encoder().encode
_decoder = msgspec.msgpack.Decoder(EvictRows)


def named_keys(payload: bytes) -> list[bytes]:
    """The partition keys of the rows that an EVICT_ROWS entry may delete."""
    return [key for key, _ in _decoder.decode(payload).rows]


def named_rows(payload: bytes, range_version: int) -> tuple[tuple[bytes, int], ...]:
    """The partition keys and versions that an EVICT_ROWS entry names, if it is for this range version."""
    entry = _decoder.decode(payload)
    return entry.rows if entry.range_version == range_version else ()


def is_lock_owner(value: bytes) -> bool:
    """Whether the value looks like the owner of a lock: `host:pid`, and perhaps a random text after it.

    Old rows and log entries have no mark for locks, so only the value shows them.
    """
    return _LOCK_OWNER.match(value) is not None


def evicted_keys(
    payload: bytes, range_version: int, read: ReadRow, is_locked: Callable[[bytes], bool]
) -> Iterator[bytes]:
    """Yield the partition keys that an EVICT_ROWS entry deletes: of the rows that are unchanged and unlocked.

    With `needs_ttl` in the entry, a row must also have a TTL. An entry for another range version yields nothing.
    """
    entry = _decoder.decode(payload)
    for key, version in entry.rows if entry.range_version == range_version else ():
        stored = read(key)
        if stored is None or int.from_bytes(stored[:VERSION_BYTES], "big") != version or is_locked(key):
            continue
        if stored[FLAGS_AT] & HAS_EXPIRY or not entry.needs_ttl:
            yield key
