"""Reads a log directory without changing it: intact, torn at its end, or damaged (rule 4)."""

from dataclasses import dataclass
from pathlib import Path

import msgspec

from zkv.core.raft.messages import LogBatch
from zkv.storage import segment_format
from zkv.storage.disk import Disk
from zkv.storage.errors import CorruptionError
from zkv.storage.replay import Replay
from zkv.storage.segment_file import SUFFIX
from zkv.storage.segment_format import HEADER_BYTES, SegmentHeader

_decoder = msgspec.msgpack.Decoder(LogBatch)


@dataclass(frozen=True, slots=True)
class StoredSegment:
    """A segment that is still needed. `end` is the offset after its last record."""

    path: Path
    header: SegmentHeader
    end: int
    has_end_mark: bool
    is_cut_short: bool


@dataclass(frozen=True, slots=True)
class Found:
    """The content of a log directory.

    `needed`: the segments from the last checkpoint to the newest. `obsolete`: the older ones. `checkpoint_end`:
    position after the last checkpoint. `torn_bytes`: bytes after the last record, to be cut off. `ends_with_mark`:
    the last record is an empty durability mark, so all earlier damage is corruption and not a torn tail.
    """

    needed: list[StoredSegment]
    obsolete: list[Path]
    replay: Replay
    checkpoint_end: int
    torn_bytes: int
    ends_with_mark: bool


def read(directory: Path, disk: Disk) -> Found | None:
    """Read the log in `directory`. Returns None if it has no segment. Raises CorruptionError."""
    paths = sorted(disk.files(directory, SUFFIX), key=_number)
    if not paths:
        return None
    chain = _since_checkpoint(paths, disk)
    reader = _Reader(disk)
    stored = [reader.read(path, header) for path, header in chain]
    _check_newest(stored[-1])
    reader.replay.check()
    return Found(
        stored, paths[: -len(chain)], reader.replay, reader.checkpoint_end, reader.torn_bytes, reader.ends_with_mark
    )


class _Reader:
    """Reads the needed segments in order. Each must begin where the previous one ended."""

    def __init__(self, disk: Disk) -> None:
        self._disk = disk
        self.replay = Replay()
        self.checkpoint_end = 0
        self.torn_bytes = 0
        self.ends_with_mark = False
        self._records = 0  # read so far; the first one is the checkpoint
        self._previous: StoredSegment | None = None

    def read(self, path: Path, header: SegmentHeader) -> StoredSegment:
        before = self._previous
        if before is not None and before.header.position_of(before.end) != header.base:
            raise _corruption(before.path, before.end, f"{path.name} begins at {header.base}, so records are missing")
        data = self._disk.read(path)
        end = HEADER_BYTES
        for record_end, body in segment_format.records(data, header):
            self._apply(path, end, body)
            if end == HEADER_BYTES and header.head:
                self.checkpoint_end = header.position_of(record_end)
            end = record_end
        if end == HEADER_BYTES:
            raise _corruption(
                path, end, "the first record is damaged, although it was flushed before the segment was renamed"
            )
        self._check_tail(path, header, data, end)
        has_end_mark = segment_format.has_end_mark(data, header, end)
        self._previous = StoredSegment(path, header, end, has_end_mark, segment_format.is_cut_short(data, header, end))
        return self._previous

    def _apply(self, path: Path, offset: int, body: bytes) -> None:
        try:
            batch = _decoder.decode(body)
        except ValueError as error:  # also a UnicodeDecodeError, which is no MsgspecError
            raise _corruption(path, offset, f"the record is intact, but not of this version: {error}") from error
        if self._records == 1:
            self.replay.apply_after_checkpoint(batch)
        else:
            self.replay.apply(batch)
        self._records += 1
        self.ends_with_mark = not batch.items

    def _check_tail(self, path: Path, header: SegmentHeader, data: bytes, end: int) -> None:
        later_record = segment_format.next_record_header(data, header, end)
        if later_record is not None:
            raise _corruption(
                path, end, f"the record at byte {later_record} was written after a flush of all before it"
            )
        self.torn_bytes = len(data[end:].rstrip(b"\0"))


def _check_newest(segment: StoredSegment) -> None:
    """Raise CorruptionError unless the log ends in this segment. The end of an older one is known from the next."""
    if segment.has_end_mark:
        raise _corruption(segment.path, segment.end, "the segment after it is missing")
    if segment.is_cut_short:
        raise _corruption(segment.path, segment.end, "the file was shortened, so records may be missing")


def _since_checkpoint(paths: list[Path], disk: Disk) -> list[tuple[Path, SegmentHeader]]:
    """Return the segments from the newest checkpoint on, in order, each with its header.

    Raises CorruptionError if a header is damaged or a segment is missing.
    """
    chain: list[tuple[Path, SegmentHeader]] = []
    for path in reversed(paths):
        header = segment_format.decode_header(disk.read(path, HEADER_BYTES))
        if header is None or header.number != _number(path):
            raise _corruption(path, 0, "the segment header is damaged")
        if chain and header.number + 1 != chain[-1][1].number:
            raise _corruption(path, 0, f"the segment between it and {chain[-1][0].name} is missing")
        chain.append((path, header))
        if header.head:
            return chain[::-1]
    raise _corruption(paths[0], 0, "the segment before it is missing")


def _number(path: Path) -> int:
    return int(path.stem) if path.stem.isdecimal() else -1


def _corruption(path: Path, offset: int, reason: str) -> CorruptionError:
    return CorruptionError(f"the log is damaged: {path}, byte {offset}: {reason}")
