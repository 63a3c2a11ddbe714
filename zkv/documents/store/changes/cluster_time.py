"""The times that MongoDB's clients see, and what each means as the start of a change stream.

An event has the time of its commit: see `zkv.core.commit_times`. A gateway's other times have a mark in their last five
bits. Programs add 1 to the increment of a time, so that does not change the meaning of a mark.

- OF_READ: the command has seen each earlier commit of the shards that it has read.
- OF_GATEWAY: the command has read no shard. A shard that lags can still give a commit a slightly earlier time.
- OF_CLUSTER: likewise, but the time can be as far ahead as a driver's.
"""

from typing import Final

from bson import Timestamp

from zkv.core.commit_times import SPACING, later_by, time_at
from zkv.documents.store.changes.inexact_times import InexactTimes
from zkv.documents.store.changes.own_commits import OwnCommits
from zkv.documents.store.layout import limits

OF_READ: Final = 17
OF_GATEWAY: Final = 25
OF_CLUSTER: Final = 29
GATEWAY_MARGIN_MS: Final = 5_000
CLUSTER_MARGIN_MS: Final = 60_000
INEXACT: Final = 4  # a bit of OF_CLUSTER, and of each stamp
_TICK: Final = 2**17  # between two stamps of one process
_OF_READING: Final = 1_000_000


class Clock:
    """Gives the stamps that identify the notes of one process, and says when its streams register again."""

    __slots__ = ("_last", "_registered", "inexact", "own_commits")

    def __init__(self) -> None:
        self.own_commits = OwnCommits()
        self.inexact = InexactTimes()
        self._last = 0
        self._registered: dict[bytes, int] = {}  # when, the oldest first

    def stamp(self, now_ms: int) -> int:
        """Return a stamp that is after all earlier ones."""
        self._last = (max(self._last, time_at(now_ms)) // _TICK + 1) * _TICK + INEXACT
        return self._last

    def is_due(self, name: bytes, now_ms: int) -> bool:
        """Return True once in each period of `REGISTRATION_MS`, for all streams with this name together."""
        for earlier, at_ms in list(self._registered.items()):
            if abs(now_ms - at_ms) < limits.REGISTRATION_MS:
                break
            del self._registered[earlier]
        is_due = name not in self._registered
        self._registered.setdefault(name, now_ms)
        return is_due


def timestamp_of(time: int) -> Timestamp:
    """Convert a time to the BSON timestamp that clients see."""
    return Timestamp(*divmod(time, 2**32))


def stamp_of(time: Timestamp) -> int:
    """Convert a BSON timestamp from a client to one integer."""
    return time.time << 32 | time.inc


def marked(time: int, mark: int) -> int:
    """Return the time with this mark that is after the commits up to `time`, and before all others."""
    return time - time % SPACING + mark


def is_commit_time(time: int) -> bool:
    """Whether a commit can have this time."""
    return time % 8 == 1 and time % SPACING < OF_READ


def time_after(time: int) -> int:
    """Return a start after the commits up to `time`. A start one increment after a commit can lie within it."""
    return time + 2 if is_commit_time(time) else time + 1


def is_built(time: int) -> bool:
    """Whether a program has built this time, with a low or the highest increment."""
    return time % 2**32 < time_at(0) or (time + 1) % _TICK == 0


def is_stamp(time: int) -> bool:
    """Whether this time is a stamp of a process's clock, so that it cannot be compared with commit times."""
    return bool(time & INEXACT) and not is_built(time) and time % SPACING - OF_CLUSTER not in (0, 1)


def earliest_meant(time: int) -> int:
    """Return the earliest time of a commit that a stream from this time must have."""
    if is_built(time):
        return time
    if time & INEXACT:
        return later_by(time, -CLUSTER_MARGIN_MS)
    return later_by(time, -GATEWAY_MARGIN_MS) if time % SPACING >= OF_GATEWAY else time


def reading_time(now_ms: int) -> int:
    """Return the time for an event or a reply whose own time is unknown. No stream can begin at it."""
    return now_ms // 1_000 << 32 | _OF_READING


def is_reading_time(time: int) -> bool:
    """Return whether this is a result of `reading_time`, or one increment later."""
    return time % 2**32 - _OF_READING in (0, 1)
