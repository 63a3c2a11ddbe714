"""The times of writes, which change events have as `clusterTime`.

A stamp is a BSON timestamp as one number: the second, then the millisecond and a counter. The stamps of one process
rise. A stamp would add a row to a plain insert, so writes of documents get one only while the process believes that
changes are kept. That belief is a hint. A write without a stamp has the same events, and a stream that needs its time
refuses to begin.
"""

from typing import Final

from bson import Timestamp

from zkv.documents.store.layout import limits

_FIRST_INCREMENT: Final = 2_000_000  # the times of replies and snapshots have lower ones
_INCREMENTS_PER_MS: Final = 1_000
_OF_READING: Final = 1_000_000
AHEAD_MS_MAX: Final = 1_000  # of the clock of another gateway


class Moment:
    """`stamp`: the first one that the clock has given since this moment; 0: none so far."""

    __slots__ = ("stamp",)

    def __init__(self) -> None:
        self.stamp = 0


class Clock:
    """The stamps of one process. `last`: the latest one; 0: none. `is_wanted`: the hint that changes are kept."""

    __slots__ = ("_checkpoints", "is_wanted", "last", "now")

    def __init__(self) -> None:
        self.is_wanted = False
        self.last = 0
        self.now = Moment()
        self._checkpoints: dict[bytes, int] = {}  # when each was last stored, the oldest first

    def stamp(self, now_ms: int) -> int:
        """A stamp after all earlier ones."""
        self.last = self.now.stamp = max(self.last + 1, _first_stamp(now_ms))
        self.now = Moment()
        return self.last

    def follow(self, seen: int, now_ms: int) -> None:
        """Make further stamps later than a time of another process, unless that is too far ahead of this one's."""
        ahead = min(max(seen, _first_stamp(wall_ms(seen))), _first_stamp(now_ms + AHEAD_MS_MAX))
        self.last = max(self.last, ahead)

    def begins_checkpoint(self, name: bytes, now_ms: int) -> bool:
        """A stream runs. The result: whether it is to store its position; the streams of one name take turns."""
        self.is_wanted = True
        for earlier, at_ms in list(self._checkpoints.items()):
            if abs(now_ms - at_ms) < limits.CHECKPOINT_MS:
                break
            del self._checkpoints[earlier]
        is_due = name not in self._checkpoints
        self._checkpoints.setdefault(name, now_ms)
        return is_due

    def has_checkpoint(self, now_ms: int) -> bool:
        """Whether a stream of this process has begun one lately, which may not be stored yet."""
        return any(abs(now_ms - at_ms) < limits.CHECKPOINT_MS for at_ms in self._checkpoints.values())


def _first_stamp(now_ms: int) -> int:
    second, ms = divmod(now_ms, 1_000)
    return second << 32 | _FIRST_INCREMENT + ms * _INCREMENTS_PER_MS


def timestamp_of(stamp: int) -> Timestamp:
    """The stamp as clients see it."""
    return Timestamp(*divmod(stamp, 2**32))


def stamp_of(time: Timestamp) -> int:
    """The inverse of `timestamp_of`."""
    return time.time << 32 | time.inc


def wall_ms(stamp: int) -> int:
    """The milliseconds since 1970."""
    second, increment = divmod(stamp, 2**32)
    return second * 1_000 + min(max(increment - _FIRST_INCREMENT, 0) // _INCREMENTS_PER_MS, 999)


def reading_time(now_ms: int) -> int:
    """What an event shows if its write has no stamp."""
    return now_ms // 1_000 << 32 | _OF_READING


def uncertain_time(now_ms: int) -> int:
    """The time of a read beside other gateways. It can have missed their writes with earlier stamps."""
    return _first_stamp(now_ms) + _INCREMENTS_PER_MS - 1


def is_uncertain(stamp: int) -> bool:
    """Whether this is such a time. A write rarely has one too; a stream that begins there repeats events."""
    return stamp == uncertain_time(wall_ms(stamp))


def stamp_before(stamp: int, ms: int) -> int:
    """The first stamp of the moment so long before this one."""
    return _first_stamp(max(wall_ms(stamp) - ms, 0))


def is_reading_time(stamp: int) -> bool:
    """Whether this is such a time, or the next one. It does not say where the write was among the others."""
    return stamp % 2**32 - _OF_READING in (0, 1)
