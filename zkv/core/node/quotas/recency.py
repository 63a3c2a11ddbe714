"""Estimates when the rows of a led shard were last read or written. These times are hints, and only in memory."""

from array import array
from bisect import bisect_left
from collections.abc import Callable
from typing import Final
from zlib import crc32

from zkv import limits
from zkv.core.shard.state_machine import ShardStateMachine

_FACTOR: Final = 625_341_585  # odd; it derives a second slot from a checksum
_MARKS_MAX: Final = 1_024
_AGE_PARTS: Final = 16  # the time of a write can be late by its age divided by this


class ReadTimes:
    """The times of the last reads of keys, in a fixed memory that all shards of a node share.

    Each key has two slots, and the earlier of their times counts. So other keys can make it seem newer, but not older.
    """

    def __init__(self) -> None:
        self._size = limits.READ_TIME_SLOTS
        self._slots = array("q", [0]) * self._size

    def note(self, table: int, keys: tuple[bytes, ...], now_ms: int) -> None:
        """Record that these keys are read now."""
        for key in keys:
            first, second = self._places(table, key)
            self._slots[first] = self._slots[second] = now_ms

    def last_ms(self, table: int, key: bytes) -> int:
        """Return the time of the key's last read, or a later one; 0: none is known."""
        first, second = self._places(table, key)
        return min(self._slots[first], self._slots[second])

    def _places(self, table: int, key: bytes) -> tuple[int, int]:
        checksum = crc32(key, table * _FACTOR & 0xFFFF_FFFF)
        return checksum % self._size, (checksum * _FACTOR >> 20) % self._size


class Recency:
    """The times of use in one shard, for one range and one term of its leader.

    A write needs no record, because marks of the shard's counter give the time of each version. All rows that were last
    used before `began_ms` get that time, so only their versions order them.
    """

    def __init__(self, machine: ShardStateMachine, reads: ReadTimes, clock: Callable[[], int]) -> None:
        self.began_ms = clock()
        self._machine = machine
        self._table = machine.descriptor.table
        self._reads = reads
        self._clock = clock
        self._counters = [machine.counter]
        self._times = [self.began_ms]  # at which each of these counters was seen

    def note_reads(self, keys: tuple[bytes, ...]) -> None:
        """Record that these user keys are read now."""
        self._reads.note(self._table, keys, self._clock())

    def note_writes(self) -> None:
        """Give the present time to the versions since the last call."""
        if self._machine.counter != self._counters[-1]:
            self._counters.append(self._machine.counter)
            self._times.append(self._clock())
            if len(self._times) > _MARKS_MAX:
                self._drop_close_marks()

    def read_ms(self, key: bytes) -> int:
        """Return when the row with this partition key was last read."""
        return self._reads.last_ms(self._table, self._machine.user(key))

    def used_ms(self, key: bytes, version: int) -> int:
        """Return when the row with this partition key and version was last read or written."""
        place = bisect_left(self._counters, version)
        return max(self._times[place], self.read_ms(key)) if place < len(self._times) else self._clock()

    def _drop_close_marks(self) -> None:
        times = self._times
        kept = [len(times) - 1]
        for place in range(len(times) - 2, -1, -1):
            if not place or (times[kept[-1]] - times[place - 1]) * _AGE_PARTS > times[-1] - times[place]:
                kept.append(place)
        self._counters = [self._counters[place] for place in reversed(kept)]
        self._times = [times[place] for place in reversed(kept)]
