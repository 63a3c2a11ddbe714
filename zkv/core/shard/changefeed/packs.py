"""Stores several changes of one turn in one engine row, because the cost of the engine follows the number of rows.

A *pack* has the key of its last change. Its changes lie in one *block* of PACK_VERSIONS versions. So a scan finds all
changes of a range if it continues to the end of the last block.

Turns differ between replicas, and so do packs. Snapshots and merges therefore send single changes.
"""

from bisect import bisect_left
from collections.abc import Iterator
from operator import itemgetter
from typing import Final

import msgspec

from zkv.core.shard.changefeed.records import PACK, encode, position_of, version_at
from zkv.core.shard.key_layout import SPACE_BYTES, KvReader, WriteBatch, change_key

PACK_VERSIONS: Final = 32
_PACK_BYTES_MAX: Final = 16 * 1024  # of the changes; a reader of one change decodes them all

Change = tuple[bytes, bytes]  # the engine key and the encoded change
_decode = msgspec.msgpack.Decoder(list[tuple[bytes, bytes]]).decode
_value = itemgetter(1)


def store_changes(turn: WriteBatch, space: int, changes: list[Change]) -> None:
    """Add the engine rows of these changes, which are in the order of their keys."""
    first = 0
    while first < len(changes):
        block_end = change_key(space, _block_end(version_at(changes[first][0][SPACE_BYTES:])))
        end = bisect_left(changes, (block_end, b""), first)
        block, first = changes[first:end], end
        if len(block) > 1 and sum(map(len, map(_value, block))) <= _PACK_BYTES_MAX:
            turn[block[-1][0]] = PACK + encode(block)
        else:
            turn.update(block)


def scan_changes(rows: KvReader, space: int, position: bytes, last: int, *, reverse: bool = False) -> Iterator[Change]:
    """Return the changes in a space from `position` up to the version `last`, as of this call."""
    start, end = change_key(space, position), change_key(space, position_of(last + 1))
    if start >= end:
        return iter(())
    stored = rows.scan(start, change_key(space, _block_end(last)), reverse=reverse)
    return _unpacked(stored, start, end, reverse=reverse)


def _unpacked(stored: Iterator[Change], start: bytes, end: bytes, *, reverse: bool) -> Iterator[Change]:
    for key, value in stored:
        if value.startswith(PACK):
            pack = _decode(value[len(PACK) :])
            wanted = pack[bisect_left(pack, (start, b"")) : bisect_left(pack, (end, b""))]
            yield from wanted[::-1] if reverse else wanted
        elif key < end:
            yield key, value
        if key >= end and not reverse:
            return


def _block_end(version: int) -> bytes:
    return position_of(version - version % PACK_VERSIONS + PACK_VERSIONS)
