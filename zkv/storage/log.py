"""One append-only log for all replicas of a process. Each batch is written and flushed as a unit (rules 2-6).

The log consists of segment files `NNNNNNNNNNNN.log`; `zkv.storage.segment_format` describes their bytes. A new segment
is written under the suffix `.new`. It is renamed after its header and first record were flushed. So each segment with
its final name has an intact first record, and only the newest segment can have a torn tail. The first record of a
checkpoint segment contains everything that is still needed. The older segments are deleted after it was renamed.

Before the first record of a new segment is acknowledged, the previous segment gets an end mark. So a log that has lost
its newest segments ends with such a mark. `zkv.storage.data_dir` notices a log that has lost all of them.

Damage at the end of the newest segment, without a record header after it, is a torn tail. Its batch was never
acknowledged, so it is cut off. All other damage is a `CorruptionError`, and the process does not start. Damage inside
the last batch looks like a torn tail until a later record exists. An idle log therefore gets one more record from
`write_durability_mark`. (A disk that tears a sector while it rewrites it may damage the previous record. That is
reported as corruption, never read as missing data.)

Space is allocated with fallocate when a segment is created, so a full disk is detected only there. Zeros are written 1
MiB ahead of small batches. Measured on ext4 (virtio disk, batches of 8.4 kB, one fdatasync each, three runs): a flush
takes 0.12-0.15 ms into zero-filled space, 0.20-0.25 ms into space that is only allocated, and 0.21-0.25 ms without
either. With batches of 400 bytes it takes 0.14, 0.15 and 0.21 ms. Filling 32 MiB at once takes 18-24 ms, 1 MiB 0.7 ms.

Obsolete segments are truncated step by step. If the file system is mounted with `discard`, deleting 32 MiB delays every
flush on that disk by 13-17 ms. Some of the next flushes take 30-50 ms longer. One step takes 0.3-0.7 ms.
"""

from collections import deque
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

import msgspec

from zkv import limits
from zkv.core.raft.messages import LogBatch
from zkv.ids import ReplicaId
from zkv.storage import recovery, segment_format
from zkv.storage.disk import Disk
from zkv.storage.errors import DiskFull, FlushFailed
from zkv.storage.replay import RecoveredReplica
from zkv.storage.segment_file import UNFINISHED_SUFFIX, SegmentFile
from zkv.storage.segment_format import SegmentHeader

__all__ = ["Log", "Recovered", "RecoveredReplica"]

TRUNCATE_STEP_BYTES = 256 * 1024

_encoder = msgspec.msgpack.Encoder()
_EMPTY = segment_format.seal(_encoder.encode(LogBatch(())))


@dataclass(frozen=True, slots=True)
class Recovered:
    """The content of the log when it was opened. `torn_bytes`: size of the unacknowledged tail that was cut off."""

    replicas: dict[ReplicaId, RecoveredReplica]
    torn_bytes: int


class Log:
    """The log of one data directory. Used by one thread at a time, which blocks in `write`.

    The owner calls `delete_obsolete` regularly, from any thread.

    Invariant: everything before `position` is on disk. At most the batch that is being written is not.
    """

    def __init__(self, disk: Disk, directory: Path, segment_bytes: int, current: SegmentFile) -> None:
        self._disk = disk
        self._directory = directory
        self._segment_bytes = segment_bytes
        self._current = current
        self._older: dict[Path, int] = {}  # path -> size of each segment before the current one
        self._obsolete: deque[tuple[Path, int]] = (
            deque()
        )  # path and size of each segment that a checkpoint has replaced
        self._checkpoint_end = current.position
        self._ends_with_mark = False  # the last record is an empty durability mark
        self._failed: FlushFailed | None = None

    @classmethod
    def open(
        cls, directory: Path, *, segment_bytes: int = limits.LOG_SEGMENT_BYTES, disk: Disk | None = None
    ) -> tuple["Log", Recovered]:
        """Open or create the log in `directory`, and return it with its content, which is flushed first (rule 3).

        It cuts off a torn tail, deletes unfinished and obsolete segments, and writes missing end marks and a durability
        mark. Raises CorruptionError if durable records are missing, DiskFull, FlushFailed.
        """
        disk = disk or Disk()
        disk.make_directory(directory)
        for unfinished in disk.files(directory, UNFINISHED_SUFFIX):
            disk.delete(unfinished)
        found = recovery.read(directory, disk)
        disk.keep_directory_open(directory)
        if found is None:
            return cls._create(disk, directory, segment_bytes), Recovered({}, 0)
        newest = found.needed[-1]
        current = SegmentFile.reopen(disk, newest.path, newest.header, end=newest.end, torn=found.torn_bytes)
        log = cls(disk, directory, segment_bytes, current)
        log._older = {segment.path: disk.size(segment.path) for segment in found.needed[:-1]}
        log._obsolete += [(path, disk.size(path)) for path in found.obsolete]
        log._checkpoint_end = found.checkpoint_end
        log._ends_with_mark = found.ends_with_mark
        disk.sync_directory(directory)  # the newest name must be durable before older segments are deleted or marked
        while log._obsolete:
            log.delete_obsolete(whole=True)
        if found.obsolete:
            disk.sync_directory(directory)  # they may lack their end marks, so a power cut must not bring them back
        try:
            _complete_end_marks(disk, found.needed[:-1])
            log.write_durability_mark()
        except DiskFull:
            log.close()
            raise
        return log, Recovered(found.replay.replicas, found.torn_bytes)

    @classmethod
    def _create(cls, disk: Disk, directory: Path, segment_bytes: int) -> "Log":
        header = SegmentHeader(salt=disk.salt(), head=True, number=1, base=0)
        log = cls(disk, directory, segment_bytes, SegmentFile.make(disk, directory, header, _EMPTY, segment_bytes))
        log._ends_with_mark = True
        disk.sync_directory(directory.parent)
        return log

    @staticmethod
    def encode(batch: LogBatch) -> bytes:
        """Return a batch as the payload for `write` or `checkpoint`: its msgpack encoding with a CRC and a length.

        It runs on the loop's thread, so that the flush thread only does I/O.
        """
        return segment_format.seal(_encoder.encode(batch))

    @property
    def position(self) -> int:
        """The total size of all records ever written to this log, in bytes."""
        return self._current.position

    @property
    def bytes_since_checkpoint(self) -> int:
        """The total size of the records after the last checkpoint."""
        return self._current.position - self._checkpoint_end

    @property
    def size_bytes(self) -> int:
        """The size of the log on disk, including allocated space."""
        return self._current.size + sum(self._older.values()) + sum([size for _, size in self._obsolete.copy()])

    @property
    def has_obsolete_segments(self) -> bool:
        """Whether segments that a checkpoint has replaced still wait for `delete_obsolete`."""
        return bool(self._obsolete)

    def has_room(self, payload: bytes) -> bool:
        """Whether `write` needs no new segment for this payload."""
        return self._current.has_room(payload)

    def write(self, payload: bytes) -> None:
        """Write one encoded batch. It is on disk when the call returns.

        After DiskFull the log is unchanged, and the same call may be retried. After FlushFailed all further writes are
        refused.
        """
        self._raise_if_failed()
        try:
            if self._current.has_room(payload):
                self._current.append(payload)
            else:
                self._roll(payload, head=False)
        except FlushFailed as error:
            self._failed = error
            raise
        self._ends_with_mark = payload == _EMPTY

    def write_durability_mark(self) -> None:
        """Write an empty record, unless the last one is empty already.

        After it, damage to the last batch can be distinguished from a torn tail (rule 4).
        """
        if not self._ends_with_mark:
            self.write(_EMPTY)

    def checkpoint(self, payload: bytes) -> None:
        """Start a new log with one encoded batch that contains everything still needed.

        All older segments become obsolete. After an interruption, the directory contains either the old log or the new
        one, complete (rule 5). Raises as `write`.
        """
        self._raise_if_failed()
        try:
            self._roll(payload, head=True)
            self._checkpoint_end = self.position
            self._ends_with_mark = False
            replaced, self._older = self._older, {}
            self._obsolete += replaced.items()
        except FlushFailed as error:
            self._failed = error
            raise

    def delete_obsolete(self, *, whole: bool = False) -> None:
        """Shorten the oldest obsolete segment by one step, or delete it if it is small or `whole` is set.

        The step grows with the backlog, so that the log cannot grow faster than it is freed. Raises FlushFailed.
        """
        if not self._obsolete:
            return
        step = TRUNCATE_STEP_BYTES * (1 + sum([size for _, size in self._obsolete.copy()]) // self._segment_bytes)
        path, size = self._obsolete.popleft()
        if whole or size <= step:
            self._disk.delete(path)
        else:
            self._disk.truncate_path(path, size - step)
            self._obsolete.appendleft((path, size - step))

    def close(self) -> None:
        """Close the files. Everything is on disk already."""
        self._current.close()
        self._disk.close_directory()

    def _roll(self, payload: bytes, *, head: bool) -> None:
        old = self._current
        header = SegmentHeader(old.header.salt, head, old.header.number + 1, old.position)
        new = SegmentFile.make(self._disk, self._directory, header, payload, self._segment_bytes)
        try:
            old.write_end_mark()
        except DiskFull:  # a copy-on-write file system needs space to overwrite
            new.close()
            self._disk.delete(new.path)
            self._disk.sync_directory(self._directory)
            raise
        self._current = new
        self._older[old.path] = old.size
        old.close()

    def _raise_if_failed(self) -> None:
        if self._failed is not None:
            raise FlushFailed(f"an earlier flush failed, so further writes are refused ({self._failed.what})")


def _complete_end_marks(disk: Disk, older: list[recovery.StoredSegment]) -> None:
    """Flush the end marks of these segments, and write those that a crash or an earlier data format has left out."""
    for segment in older:
        with closing(SegmentFile.reopen(disk, segment.path, segment.header, end=segment.end, torn=0)) as file:
            if not segment.has_end_mark:
                file.write_end_mark()
