"""The format of commit times, which come from a hybrid logical clock (docs/internals/rules/commit-times.md).

A time is a BSON timestamp as one number. From the highest bits down, it has the second, the millisecond, a counter, the
last ten bits of the shard's id, and five bits that are 1 or 9 in a commit time. So a time plus or minus 1 is no other
commit's time. Gateways mark the times of reads with other values of these bits. The time 0 means that there is none.
"""

from typing import Annotated, Final

from msgspec import Meta

Time = Annotated[int, Meta(ge=0)]

SPACING: Final = 32  # the number of values of the lowest five bits
EARLIEST: Final = 1  # before each commit
LATE_MS: Final = 4_000  # a shard records the commits that may have happened more than this after their times
_PARTIAL: Final = 8
_SHARDS: Final = 1_024
_STEP: Final = SPACING * _SHARDS  # between two values of the counter
_PER_MS: Final = 64 * _STEP  # a shard with more commits runs ahead of the clock


def time_at(wall_ms: int) -> int:
    """Return the time at which this millisecond since 1970 begins."""
    second, ms = divmod(wall_ms, 1_000)
    return second << 32 | (ms + 1) * _PER_MS


def wall_ms_at(time: int) -> int:
    """Return the millisecond since 1970 to which a time belongs."""
    second, increment = divmod(time, 2**32)
    return second * 1_000 + min(max(increment // _PER_MS - 1, 0), 999)


def later_by(time: int, ms: int) -> int:
    """Return the start of the millisecond that is `ms` after that of `time`."""
    return time_at(wall_ms_at(time) + ms)


def commit_time_after(time: int, shard: int) -> int:
    """Return the shard's commit time with the next value of the counter."""
    return (time // _STEP + 1) * _STEP + shard % _SHARDS * SPACING + 1


def as_partial(time: int) -> int:
    """Mark a commit time as that of a transaction whose writes in other shards can have other times."""
    return time | _PARTIAL


def is_partial(time: int) -> bool:
    """Whether this commit time is a result of `as_partial`."""
    return time % SPACING == _PARTIAL + 1
