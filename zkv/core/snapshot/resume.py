"""Resumes a broken snapshot stream: compares the partial snapshot at the member with the rows of the sender.

The rows may have changed since the earlier stream: updated, inserted, deleted, or moved by a split. The sender first
sends digests of its rows up to the end of the partial snapshot. The member compares each digest with its own rows
between the same keys. If they are equal, the rows stay and are not sent. If they differ, the sender sends its rows, and
the member deletes all others between these keys. After the partial snapshot, the stream continues as usual.
"""

import zlib
from collections.abc import Iterable, Iterator, Sequence
from hashlib import blake2b
from itertools import pairwise
from struct import Struct
from typing import Final, NamedTuple

from zkv import limits
from zkv.core.shard.key_layout import SPACE_BYTES, KvReader, WriteBatch, numbered_range, row_key
from zkv.core.snapshot.messages import RowDigest, SnapshotChunk, SnapshotDigest
from zkv.core.snapshot.row_stream import DATA, ROW_OVERHEAD_BYTES, SnapshotRow, chained, row_size

EngineRange = tuple[bytes, bytes]  # [start, end) of engine keys

_DIGEST_BYTES: Final = 16
_lengths: Final = Struct(">II").pack


class DigestComparison(NamedTuple):
    """Result of a comparison: positions of the digests that differ, and the bytes of the rows that are equal.

    `excess`: ranges in which the member has far more rows than the sender. They are deleted without being read.
    """

    different: tuple[int, ...]
    kept_bytes: int
    excess: list[EngineRange]


def next_key(key: bytes) -> bytes:
    """Return the smallest key above `key`, by appending a zero byte."""
    return key + b"\0"


def last_stored_key(rows: KvReader, space: int) -> bytes | None:
    """Return the last key of the partial snapshot in that space, or None if it is empty."""
    found = next(iter(rows.scan(*numbered_range(DATA, space), reverse=True)), None)
    return None if found is None else found[0][SPACE_BYTES:]


def digest_rows(rows: Sequence[SnapshotRow], end: bytes | None) -> tuple[RowDigest, ...]:
    """Divide the rows of a chunk into runs, and return the last key, the size and the hash of each run.

    With `end`, the last digest covers the keys up to that key, whether or not a row has it.
    """
    digests: list[RowDigest] = []
    pending: list[tuple[bytes, ...]] = []
    size, digest_bytes_max = 0, limits.SNAPSHOT_CHUNK_BYTES // limits.SNAPSHOT_DIGESTS_PER_CHUNK
    for row in rows:
        row_bytes = row_size(row)
        if pending and size + row_bytes > digest_bytes_max:
            digests.append((pending[-1][0], size, digest_of(pending)))
            pending, size = [], 0
        pending.append(row[1:])
        size += row_bytes
    digests.append((pending[-1][0] if end is None else end, size, digest_of(pending)))
    return tuple(digests)


def chained_digests(checksum: int, digests: Sequence[RowDigest]) -> int:
    """Return the CRC-32 over the digests, continued from `checksum`. In a stream they stand for their rows."""
    for key, size, digest in digests:
        lengths = len(key).to_bytes(4, "big") + size.to_bytes(8, "big")
        checksum = zlib.crc32(digest, zlib.crc32(key, zlib.crc32(lengths, checksum)))
    return checksum


def is_ordered(digest: SnapshotDigest) -> bool:
    """Whether the message has digests, and their last keys rise from its `start` on, so that they can be compared."""
    ends = [end for end, _, _ in digest.digests]
    return bool(ends) and digest.start <= ends[0] and all(one < other for one, other in pairwise(ends))


def compare(rows: KvReader, space: int, digest: SnapshotDigest) -> DigestComparison:
    """Return which of the digests differ from the rows of the partial snapshot in `space`. Nothing is changed."""
    different: list[int] = []
    excess: list[EngineRange] = []
    kept_bytes = 0
    for position, ((_, size, wanted), span) in enumerate(zip(digest.digests, _spans(space, digest), strict=True)):
        old_rows = _read_range(rows, span, size)
        if old_rows is None:
            excess.append(span)
        if old_rows is None or digest_of(old_rows) != wanted:
            different.append(position)
        else:
            kept_bytes += size
    return DigestComparison(tuple(different), kept_bytes, excess)


def wanted_rows(digest: SnapshotDigest, rows: Iterable[SnapshotRow], wanted: Iterable[int]) -> list[SnapshotRow]:
    """Return those of a chunk's rows that the digests at the `wanted` positions cover.

    Unknown positions are ignored.
    """
    positions = {position for position in wanted if 0 <= position < len(digest.digests)}
    return [row for position, row in _with_positions(digest, rows) if position in positions]


def apply_difference(
    rows: KvReader, space: int, digest: SnapshotDigest, wanted: Sequence[int], chunk: SnapshotChunk
) -> WriteBatch | None:
    """Return the writes that replace the stored rows under the `wanted` digests by the rows of the chunk.

    None: the chunk does not match its checksum or the digests.
    """
    if chunk.checksum != chained(0, chunk.rows):
        return None
    received: dict[int, list[SnapshotRow]] = {position: [] for position in wanted}
    for position, row in _with_positions(digest, chunk.rows):
        if position not in received or row[0] != DATA:
            return None
        received[position].append(row)
    changes: WriteBatch = {}
    spans = list(_spans(space, digest))
    for position, new_rows in received.items():
        _, size, expected = digest.digests[position]
        if digest_of((key, value) for _, key, value in new_rows) != expected:
            return None
        old_rows = _read_range(rows, spans[position], size)  # None: deleted after the comparison
        changes.update((row_key(space, key), None) for key, _ in old_rows or ())
        changes.update((row_key(space, key), value) for _, key, value in new_rows)
    return changes


def digest_of(rows: Iterable[tuple[bytes, ...]]) -> bytes:
    """Return the hash of keys and values. It covers their lengths, so that no byte can move to another field."""
    parts: list[bytes] = []
    for key, value in rows:
        parts += (_lengths(len(key), len(value)), key, value)
    return blake2b(b"".join(parts), digest_size=_DIGEST_BYTES).digest()


def _spans(space: int, digest: SnapshotDigest) -> Iterator[EngineRange]:
    """Yield the engine range of each digest."""
    start = digest.start
    for end, _, _ in digest.digests:
        yield row_key(space, start), row_key(space, next_key(end))
        start = next_key(end)


def _read_range(rows: KvReader, span: EngineRange, expected_bytes: int) -> list[tuple[bytes, bytes]] | None:
    """Return the rows in that range, or None if they exceed twice the expected bytes by more than one digest covers."""
    bytes_max = 2 * expected_bytes + limits.SNAPSHOT_CHUNK_BYTES // limits.SNAPSHOT_DIGESTS_PER_CHUNK
    found: list[tuple[bytes, bytes]] = []
    size = 0
    for stored, value in rows.scan(*span):
        size += len(stored) - SPACE_BYTES + len(value) + ROW_OVERHEAD_BYTES
        if size > bytes_max:
            return None
        found.append((stored[SPACE_BYTES:], value))
    return found


def _with_positions(digest: SnapshotDigest, rows: Iterable[SnapshotRow]) -> Iterator[tuple[int, SnapshotRow]]:
    """Yield each row with the position of the digest that covers its key, or -1. The rows are in order."""
    digests, position = digest.digests, 0
    for row in rows:
        while position < len(digests) and row[1] > digests[position][0]:
            position += 1
        yield (position if position < len(digests) and row[1] >= digest.start else -1), row
