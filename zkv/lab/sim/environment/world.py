"""The simulated world: true time, an event queue, and a hash of the whole run.

A run depends on its seed alone: no clock, no string hash, no set order. Each purpose has its own named random
generator, so a change in one place does not change the draws of another.
"""

import random
import traceback
from collections.abc import Callable
from hashlib import blake2b
from heapq import heappop, heappush

Action = Callable[[], None]

MS = 1_000  # microseconds, the unit of true time
SECOND = 1_000_000
MINUTE_MS = 60_000
_WALL_S = 1_700_000_000  # in 2023


class InvariantViolation(Exception):
    """The simulated system has broken one of its guarantees. This error ends the run as a failure."""


class World:
    """The time and the event queue of a run. Everything in a simulation happens in an action of this queue.

    Actions run in the order of their times, and at equal times in the order of their scheduling. An action takes no
    simulated time. All randomness comes from `rng`, so the seed determines the run.

    `now_us` is the true time in microseconds from 0, of which each process has its own `Clock`. `events` counts the
    actions that have run. `story`, if given, receives the lines of the trace.
    """

    def __init__(self, seed: int, *, story: Callable[[str], None] | None = None) -> None:
        self.seed = seed
        self.now_us = 0
        self.events = 0
        self._first_moment = (0, 0)  # a microsecond, and the first event that has asked for a moment in it
        self._story = story
        self._queue: list[tuple[int, int, Action]] = []
        self._number = 0
        self._hash = blake2b(digest_size=8)

    def moment_ns(self) -> int:
        """Return the time in nanoseconds, which count the events within a microsecond. It never goes back."""
        if self._first_moment[0] != self.now_us:
            self._first_moment = (self.now_us, self.events)
        return self.now_us * 1_000 + min(self.events - self._first_moment[1], 999)

    def wall_s(self) -> float:
        """Return the true time of day, in seconds since 1970."""
        return _WALL_S + self.now_us / SECOND

    def rng(self, purpose: str) -> random.Random:
        """Return a new random generator that depends only on the seed and on `purpose`."""
        return random.Random(f"{self.seed} {purpose}")

    def after(self, delay_us: int, action: Action) -> None:
        """Schedule an action after a delay. Events of equal time run in the order in which they were scheduled."""
        self.at(self.now_us + delay_us, action)

    def at(self, at_us: int, action: Action) -> None:
        """Schedule an action at this time."""
        self._number += 1
        heappush(self._queue, (at_us, self._number, action))

    def run(self, until_us: int, done: Callable[[], bool] | None = None) -> bool:
        """Run events until `until_us`, or until `done` is true. Return whether `done` is true; False without it.

        Between events, `done` is called at most once in 50 ms of simulated time. Unless it ends the run early, the time
        advances to `until_us`.
        """
        queue = self._queue
        asked_us = self.now_us
        while queue and queue[0][0] <= until_us:
            self.now_us, _, action = heappop(queue)
            self.events += 1
            action()
            if done is not None and self.now_us - asked_us >= 50 * MS:
                asked_us = self.now_us
                if done():
                    return True
        self.now_us = until_us
        return done is not None and done()

    def trace(self, data: bytes) -> None:
        """Add these bytes and the current time to the run's hash, without writing a line to the trace."""
        self._hash.update(b"%d %b" % (self.now_us, data))

    def log(self, line: str) -> None:
        """Write a line to the trace, and add it to the hash."""
        self.trace(line.encode())
        if self._story is not None:
            self._story(f"{self.now_us / SECOND:10.4f}  {line}")

    @property
    def trace_hash(self) -> str:
        """Hash of the run. Equal runs have equal hashes."""
        return self._hash.hexdigest()


class Clock:
    """The clock of one process, in milliseconds from an arbitrary start, with its own rate."""

    def __init__(self, world: World, *, offset_ms: int, rate: float) -> None:
        self._world = world
        self.offset_ms = offset_ms
        self.rate = rate
        self.jumped = False  # it has jumped since the process last read it
        self.went_back = False  # it has ever gone back
        self.ahead_s = 0.0  # the error of the time of day

    def wall_s(self) -> float:
        """Return the time of day of the process's machine."""
        return self._world.wall_s() + self.ahead_s

    def now_ms(self) -> int:
        """Return the time that this clock shows now."""
        return self.offset_ms + int(self._world.now_us * self.rate) // MS

    def jump(self, by_ms: int) -> None:
        """Move the clock by this much; a negative value moves it back."""
        self.offset_ms += by_ms
        self.went_back = self.went_back or by_ms < 0
        self.jumped = True

    def until_us(self, moment_ms: int) -> int:
        """Return the true microseconds until this clock shows `moment_ms`, which is negative for a past moment.

        For a moment more than a minute ahead, the result is one minute.
        """
        now_us = self._world.now_us
        shown_ms = moment_ms - self.offset_ms
        if shown_ms - int(now_us * self.rate) // MS > MINUTE_MS:
            return MINUTE_MS * MS
        return int(shown_ms * MS / self.rate) + 1 - now_us


def describe_error(error: BaseException) -> str:
    """An exception as one line: type, message and the last four frames, innermost first, without machine paths."""
    frames = traceback.extract_tb(error.__traceback__)[-4:]
    where = " < ".join(f"{frame.filename.rpartition('/')[2]}:{frame.lineno} {frame.name}" for frame in reversed(frames))
    return f"{type(error).__name__}: {error} ({where})"
