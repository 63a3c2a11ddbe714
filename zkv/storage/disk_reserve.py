"""How much of its disk a process keeps free, and the sizes of files that keep this reserve small (rule 6)."""

from enum import Enum
from typing import Final, NamedTuple

from zkv import limits

MEMTABLE_BYTES: Final = 8 * 1024 * 1024
# Above this many unflushed bytes in the engine, a flush starts. RocksDB uses several times as much memory for the
# smallest rows. Its write buffer must hold that and one memtable.
UNFLUSHED_BYTES: Final = 32 * 1024 * 1024
LEVEL_BYTES_MAX: Final = 256 * 1024 * 1024  # RocksDB's default, which is used on disks of 16 GiB and more
_LEVEL_BYTES_MIN: Final = 8 * 1024 * 1024
_LEVELS_PER_DISK: Final = 64
_LOW_PERCENT: Final = 15
_AMPLE_BYTES: Final = 1024 * 1024 * 1024


class Pressure(Enum):
    """How short of space a disk is."""

    NONE = 0
    LOW = 1  # operators are warned
    FULL = 2  # only the reserve is left, so client writes are refused


class FileSizes(NamedTuple):
    """The sizes that decide how much space the log, a flush and a compaction need. They are smaller on a small disk."""

    level_bytes: int  # the size of RocksDB's first level
    segment_bytes: int
    checkpoint_bytes: int
    unflushed_bytes: int


def file_sizes(disk_bytes: int) -> FileSizes:
    """Return the sizes of log segments, checkpoints, flushes and the first level for a disk of `disk_bytes`.

    They grow with the disk, up to fixed maximums.
    """
    level = min(max(disk_bytes // _LEVELS_PER_DISK, _LEVEL_BYTES_MIN), LEVEL_BYTES_MAX)
    segment, checkpoint = min(level, limits.LOG_SEGMENT_BYTES), min(2 * level, limits.LOG_CHECKPOINT_BYTES)
    return FileSizes(level, segment, checkpoint, min(level // 2, UNFLUSHED_BYTES))


class Reserve(NamedTuple):
    """The free space that a process needs, by its purpose."""

    log: int  # the growth of the log until a checkpoint has replaced it
    flush: int
    compaction: int
    transfer: int  # entries and snapshots that a full follower still receives

    @property
    def own_bytes(self) -> int:
        """The part of the reserve that the process needs to free space. Incoming snapshots may not use it."""
        return self.log + self.flush + self.compaction + limits.FULL_DISK_BOOKKEEPING_BYTES

    @property
    def total_bytes(self) -> int:
        """The free space below which the disk is full."""
        return max(self.own_bytes + self.transfer, limits.DISK_RESERVE_BYTES)


def reserve_for(sizes: FileSizes, *, log_bytes: int, compaction_bytes: int) -> Reserve:
    """Return the free space that a process needs for its log, a flush, a compaction and incoming data.

    `log_bytes` is the present size of the log, and `compaction_bytes` what the engine's next compaction needs.
    """
    longest_log = sizes.checkpoint_bytes + 2 * sizes.segment_bytes
    return Reserve(
        log=max(longest_log - log_bytes, sizes.segment_bytes),
        flush=sizes.unflushed_bytes + 2 * MEMTABLE_BYTES,
        compaction=compaction_bytes,
        transfer=max(sizes.level_bytes, limits.LOG_CACHE_BYTES_PER_NODE_MAX),
    )


def pressure_of(
    reserve: Reserve, before: Pressure, *, free: int, reusable: int, disk_bytes: int, engine_bytes: int
) -> Pressure:
    """Decide whether a disk has room, is low or is full.

    `reusable` is free space inside the engine's files, which can take rows but not the log. A large disk that other
    programs have mostly filled is not low while it has ample room for the rows of this process. The previous state
    `before` ends only with a margin, because each checkpoint and compaction takes space for a moment.
    """
    room = free + reusable - reserve.total_bytes
    margin = file_sizes(disk_bytes).segment_bytes
    if room < (margin if before is Pressure.FULL else 0) or free < max(
        reserve.log + reserve.compaction, limits.DISK_RESERVE_BYTES
    ):
        return Pressure.FULL
    low_bytes = min(disk_bytes * _LOW_PERCENT // 100, max(engine_bytes, _AMPLE_BYTES))
    return Pressure.LOW if room < low_bytes + (0 if before is Pressure.NONE else 2 * margin) else Pressure.NONE
