"""The times of writes, which change events have as `clusterTime`, and the times of reads.

A stamp is a BSON timestamp as one number. From the highest bits down, it has the second, the millisecond, a counter,
the tag of the process, and two bits that mark the time of a read. The stamps of one process rise. A tick is the step
from one value of the counter to the next.

A stamp would add a row to a single insert, so writes of documents get one only while the process believes that
changes are kept. That belief is a hint. A write without a stamp has the same events, and a stream that needs its time
refuses to begin.

A write gets its stamp before it commits. A gateway knows only its own writes in progress, so the time of a read is
exact only for the stamps that have its tag, and only if no other process has that tag. So one bit of the tag is
reserved for a gateway that has found itself alone in the list of gateways. Two running gateways have that bit only if
the row of one has expired. The other 14 bits then tell the two apart: `clock_comparison` makes them differ.
It runs only while streams are in use. For the names of snapshots, a joining gateway also calls `avoid_gateways`.
"""

from collections.abc import Container, Iterable
from typing import Final

from bson import Timestamp

from zkv.documents.store.layout import limits

_NO_TAG: Final = 0
_TAG_OF_CLIENTS: Final = 1
_TAGS: Final = 2**15
_ALONE: Final = _TAGS // 2  # the highest bit of a tag
_GATEWAY_TAGS: Final = range(3, _ALONE - 1, 2)  # odd, so that a stamp less 1 has none; nor has the largest increment
_KINDS: Final = 4
_OF_READ: Final = 2  # not 1: programs add 1 to the increment of a write's time, or subtract 1
_TICK: Final = _TAGS * _KINDS
_INCREMENTS_PER_MS: Final = 16 * _TICK  # a process that takes more stamps runs ahead of its clock
_FIRST_INCREMENT: Final = _INCREMENTS_PER_MS  # the time of a write without a stamp has a lower one
_OF_READING: Final = 1_000_000
SKEW_MS_MAX: Final = 30_000  # how far the clocks of two gateways can differ before `clock_comparison` notices it


class Moment:
    """A point in the order of one process's stamps. `stamp` is the first one given after it, or 0 while none is."""

    __slots__ = ("stamp",)

    def __init__(self) -> None:
        self.stamp = 0


class Clock:
    """Gives the stamps of one process, and says when its streams store checkpoints.

    - `last`: no further stamp is at or before this time. It is 0 at first.
    - `now`: the moment that the next stamp ends.
    - `tag`: marks the stamps of this process. `process` is a longer random number, which never changes.
    - `unused_tag`: the last `plain_tag` under which this process has found no reading of an earlier one.
    - `highest_ms`: the latest time of the machine's clock that this process has used.
    - `unwatched_ms`: when this process last found that no stream had run, or 0.
    - `has_others`: whether other gateways can be running.
    - `is_wanted`: the hint that changes are kept, so that writes of documents need stamps.
    """

    __slots__ = (
        "_checkpoints",
        "has_others",
        "highest_ms",
        "is_wanted",
        "last",
        "now",
        "process",
        "tag",
        "unused_tag",
        "unwatched_ms",
    )

    def __init__(self) -> None:
        self.is_wanted = False
        self.has_others = False
        self.highest_ms = 0
        self.unwatched_ms = 0
        self.process = 0
        self.last = 0
        self.now = Moment()
        self.tag = _TAG_OF_CLIENTS
        self.unused_tag = _NO_TAG
        self._checkpoints: dict[bytes, int] = {}  # when each was last stored, the oldest first

    def choose_tag(self, random_number: int) -> None:
        """Give this process a random tag. A gateway needs one, because its replies have the times of reads."""
        self.process = random_number % 2**63
        self.tag = _tag_of_gateway(random_number)

    def avoid_gateways(self, random_numbers: Iterable[int]) -> None:
        """Change the tag if another gateway has chosen it with one of these numbers."""
        self.avoid_tags({_tag_of_gateway(number) for number in random_numbers})

    def avoid_tags(self, taken: Container[int]) -> int:
        """Change the tag if another process has it, and return `plain_tag`."""
        number = self.process // len(_GATEWAY_TAGS)  # random, because the other process can change its tag too
        while self.plain_tag() in taken:
            self.tag = self.tag & _ALONE | _tag_of_gateway(number)
            number += 1
        return self.plain_tag()

    def plain_tag(self) -> int:
        """Return the tag without the mark of the only gateway."""
        return self.tag % _ALONE

    def claim_tag(self) -> int:
        """Mark the tag as that of the only gateway, and return it. Further stamps have it."""
        self.tag |= _ALONE
        return self.tag

    def for_background(self) -> "Clock":
        """Return a clock for writes that belong to no command.

        The times of reads do not know when such writes are in progress, so their stamps must not have this tag.
        """
        clock = Clock()
        clock.is_wanted, clock.last = self.is_wanted, self.last
        return clock

    def stamp(self, now_ms: int) -> int:
        """Return a stamp that is later than all earlier ones of this process."""
        self.highest_ms = max(self.highest_ms, now_ms)
        tick = max(self.last, _start_of(now_ms)) // _TICK + 1
        self.last = self.now.stamp = tick * _TICK + self.tag * _KINDS
        self.now = Moment()
        return self.last

    def stamp_of_checkpoint(self, now_ms: int) -> int:
        """Return a stamp that is also later than each `$clusterTime` so far, which can be a tick ahead."""
        self.last = max(self.last, _start_of(now_ms)) + _TICK
        return self.stamp(now_ms)

    def time_of_snapshot(self, now_ms: int) -> int:
        """Return the name of a new snapshot: the time of a read that is exact for no process.

        It is the middle one of three unused ticks, because replies can have the other two.
        """
        self.reading_ms(now_ms)
        self.last += 3 * _TICK
        return time_of_read(self.plain_tag(), 0, self.last - _TICK, now_ms)

    def follow(self, seen: int, now_ms: int) -> bool:
        """Make further stamps later than `seen`, a time of another process, and return True.

        If `seen` is more than SKEW_MS_MAX ahead of this clock, change nothing and return False.
        """
        seen_ms = wall_ms(seen)
        if seen_ms > max(now_ms, self.highest_ms) + SKEW_MS_MAX:
            return False
        self.last = max(self.last, seen, _start_of(seen_ms))
        return True

    def reading_ms(self, now_ms: int) -> int:
        """Return the time to compare with other gateways. No further stamp is earlier, even if the clock goes back."""
        self.last = max(self.last, _start_of(now_ms))
        self.highest_ms = max(self.highest_ms, now_ms)
        return self.highest_ms

    def begins_checkpoint(self, name: bytes, now_ms: int) -> bool:
        """Note that a stream runs, and return whether it is to store its position.

        Of all streams with this name, one stores its position in each period of `CHECKPOINT_MS`.
        """
        self.is_wanted = True
        for earlier, at_ms in list(self._checkpoints.items()):
            if abs(now_ms - at_ms) < limits.CHECKPOINT_MS:
                break
            del self._checkpoints[earlier]
        is_due = name not in self._checkpoints
        self._checkpoints.setdefault(name, now_ms)
        return is_due

    def has_checkpoint(self, now_ms: int) -> bool:
        """Return whether a stream of this process has lately begun a checkpoint, which may not be stored yet."""
        return any(abs(now_ms - at_ms) < limits.CHECKPOINT_MS for at_ms in self._checkpoints.values())


def _tag_of_gateway(number: int) -> int:
    return _GATEWAY_TAGS[number % len(_GATEWAY_TAGS)]


def _start_of(now_ms: int) -> int:
    """Return the time at which this millisecond begins. Its first stamp is a tick later."""
    second, ms = divmod(now_ms, 1_000)
    return second << 32 | _FIRST_INCREMENT + ms * _INCREMENTS_PER_MS


def timestamp_of(stamp: int) -> Timestamp:
    """Convert a stamp to the BSON timestamp that clients see."""
    return Timestamp(*divmod(stamp, 2**32))


def stamp_of(time: Timestamp) -> int:
    """Convert a BSON timestamp from a client to a stamp, which is one integer."""
    return time.time << 32 | time.inc


def wall_ms(stamp: int) -> int:
    """Return the time of a stamp in milliseconds since 1970."""
    second, increment = divmod(stamp, 2**32)
    return second * 1_000 + min(max(increment - _FIRST_INCREMENT, 0) // _INCREMENTS_PER_MS, 999)


def reading_time(now_ms: int) -> int:
    """Return the time that an event shows if its write has no stamp. No stream can begin at it."""
    return now_ms // 1_000 << 32 | _OF_READING


def is_reading_time(stamp: int) -> bool:
    """Return whether this is a result of `reading_time`, or one increment later."""
    return stamp % 2**32 - _OF_READING in (0, 1)


def time_of_read(tag: int, first: int, last: int, now_ms: int) -> int:
    """Return the time of a read: after the stamps of its process that it has surely seen, and before the others.

    `first` is the first stamp that the read may have missed, or 0 if there is none yet. `last` is the clock's.
    """
    tick = first // _TICK - 1 if first else max(last, _start_of(now_ms)) // _TICK
    return tick * _TICK + tag * _KINDS + _OF_READ


def time_of_cluster(tag: int, latest: int, now_ms: int) -> int:
    """Return a `$clusterTime`: later than `latest`, and the time of a read that is exact for no process."""
    return time_of_read(tag % _ALONE, 0, latest + _TICK, now_ms)


def is_time_of_read(time: int) -> bool:
    """Return whether this is a result of `time_of_read`, or one increment later.

    A program that copies data adds that increment, and its stream must still have what the read has missed.
    """
    return time % _KINDS >= _OF_READ and gateway_of(time) != _NO_TAG


def gateway_of(time: int) -> int:
    """Return the tag of the gateway that gave out this time, without the bit `_ALONE`, or 0 if the time names none."""
    tag = time // _KINDS % _ALONE
    return tag if tag in _GATEWAY_TAGS and time % 2**32 >= _FIRST_INCREMENT else _NO_TAG


def is_surely_earlier(stamp: int, time: int, *, was_alone: bool) -> bool:
    """Return whether this stamp was taken by `time`, even if the two come from clocks that differ.

    A time that names no gateway counts as one of the stamp's own clock if no other was in use (`was_alone`).
    """
    gateway = gateway_of(time)
    has_same_clock = gateway == gateway_of(stamp) if gateway else was_alone
    if has_same_clock:
        return stamp <= time
    return wall_ms(stamp) < wall_ms(time) - 2 * SKEW_MS_MAX  # `follow` can add as much again to the skew


def is_before(stamp: int, time: int) -> bool:
    """Return whether a stream that begins at `time` leaves out the write with this stamp.

    A read can have missed another process's write with an earlier stamp, if that write was still in progress. No time
    limits how long a write stays in progress, so a stream from the time of a read leaves out no such write.
    """
    tag = time % _TICK // _KINDS
    if is_time_of_read(time) and not (tag & _ALONE and tag == stamp % _TICK // _KINDS):
        return False
    return stamp < time
