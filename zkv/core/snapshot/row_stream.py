"""The rows of a snapshot: their order, size and checksum."""

import zlib
from collections.abc import Generator, Iterable, Iterator
from typing import Protocol

import msgspec

from zkv.core.shard.blocks import Block
from zkv.core.shard.key_layout import SPACE_BYTES, KvReader, numbered_range

SnapshotRow = tuple[bytes, bytes, bytes]  # kind, key within it, value

DATA = b"r"
SESSION = b"s"
CHANGE = b"p"  # kept for changefeeds
MERGE_DATA = b"R"  # copied so far by an undecided merge
MERGE_SESSION = b"S"
MERGE_CHANGE = b"P"
ROW_OVERHEAD_BYTES = 16
PAUSE: SnapshotRow = (DATA, b"", b"")  # is no row: the next one can take long to find, so it waits for another turn
_encode = msgspec.msgpack.Encoder().encode


class RowStream(Protocol):
    """An iterator that holds resources until it is closed. A generator matches."""

    def __iter__(self) -> Iterator[SnapshotRow]: ...

    def __next__(self) -> SnapshotRow: ...

    def close(self) -> None: ...


class PinnedRows:
    """Iterates over a shard's rows, sessions and kept changes, all as they were when this object was created.

    `ranges` are engine ranges, as returned by `ShardStateMachine.row_slices`, with a PAUSE between them. `sessions` is
    the space of the sessions. `history` has the kept changes as of now. `brought` is the space of the data copied by an
    undecided merge, which comes last; 0: none.
    """

    def __init__(
        self,
        rows: KvReader,
        *,
        sessions: int,
        ranges: list[tuple[bytes, bytes]],
        history: Iterable[tuple[bytes, bytes]] = (),
        brought: int = 0,
    ) -> None:
        spans = [(DATA, span) for span in ranges] + [(SESSION, numbered_range(b"s", sessions))]
        merging = ((MERGE_DATA, b"r"), (MERGE_SESSION, b"s"), (MERGE_CHANGE, b"p")) if brought else ()
        # Open all iterators now, so that they show the same state.
        scans = [(kind, rows.scan(start, end)) for kind, (start, end) in spans]
        scans.append((CHANGE, iter(history)))
        scans += [(kind, rows.scan(*numbered_range(letter, brought))) for kind, letter in merging]
        self._scans = scans[::-1]
        self._rows = self._iterate()

    def __iter__(self) -> Iterator[SnapshotRow]:
        return self._rows

    def __next__(self) -> SnapshotRow:
        return next(self._rows)

    def close(self) -> None:
        """Release the engine's iterators."""
        self._rows.close()
        self._scans.clear()

    def _iterate(self) -> Generator[SnapshotRow]:
        while self._scans:
            kind, scan = self._scans.pop()
            for key, value in scan:
                yield kind, key[SPACE_BYTES:], value
            if self._scans and self._scans[-1][0] == DATA:
                yield PAUSE


def row_size(row: SnapshotRow) -> int:
    """Return the bytes of the row's key and value plus ROW_OVERHEAD_BYTES, as chunks and rate limits count them."""
    return len(row[1]) + len(row[2]) + ROW_OVERHEAD_BYTES


def size_of(rows: tuple[SnapshotRow, ...]) -> int:
    """Return the sum of `row_size` over the rows."""
    return sum([len(key) + len(value) for _, key, value in rows]) + ROW_OVERHEAD_BYTES * len(rows)


def chained_block(checksum: int, block: Block) -> int:
    """Return the CRC-32 over the checksum of a sound block, continued from `checksum`."""
    return zlib.crc32(block.checksum.to_bytes(4, "big"), checksum)


def chained(checksum: int, rows: list[SnapshotRow] | tuple[SnapshotRow, ...]) -> int:
    """Return the CRC-32 over the rows in msgpack, continued from `checksum`.

    Msgpack includes the lengths, so no byte can move to another field.
    """
    return zlib.crc32(_encode(rows), checksum)
