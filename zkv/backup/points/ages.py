"""How much of its TTL a row has used between the point that saved it and a later point (rule 70).

A TTL passes by the clock of its shard, which stands still in an outage (rule 34). So the age of a row is the difference
between the clocks at both points. For a point without these clocks, the age is an estimate.
"""

from bisect import bisect_right
from collections.abc import Sequence
from operator import attrgetter
from typing import Final, NamedTuple

from zkv.backup.points.timeline import PointName
from zkv.core.client.transactions.open_snapshot import ShardPosition

_ON_TIME_MS: Final = 1_000  # a point that is later than planned by more than this may follow an outage
_SPARED_MS: Final = 60_000  # an estimate never uses this last part of a TTL
_START: Final = attrgetter("start")


class Age(NamedTuple):
    """How much time has passed for the rows from the partition key `start` up to the `start` of the next Age.

    `exact_ms` was measured by shard clocks. `estimated_ms` is the further time for which only the times of the points
    are known.
    """

    start: bytes
    exact_ms: int
    estimated_ms: int

    def left_of(self, ttl_ms: int) -> int:
        """Return what remains of a saved TTL at this age. A result of 0 or less means that the row has expired.

        Only the exact time can expire a row. The estimated time never uses up the last _SPARED_MS of a TTL.
        """
        most_ms = ttl_ms - self.exact_ms
        return max(most_ms - self.estimated_ms, min(most_ms, _SPARED_MS))


class _Reading(NamedTuple):
    """The shards of one table, with their clocks, as one point has recorded them."""

    point: PointName
    shards: Sequence[ShardPosition]

    def clock_ms(self, partition_key: bytes) -> int | None:
        return self.shards[bisect_right(self.shards, partition_key, key=_START) - 1].clock_ms


class Ages:
    """Computes how much older one table's saved rows are at the point that is being restored.

    The caller passes that point to `visit` first, and then each earlier point, from the newest to the oldest.
    """

    def __init__(self) -> None:
        self._ages = [Age(b"", 0, 0)]
        self._visited: _Reading | None = None

    def visit(self, point: PointName, shards: Sequence[ShardPosition]) -> None:
        """Go back to the next earlier point. Afterwards, `of` gives the ages of the rows that this point has saved."""
        reading = _Reading(point, shards)
        if self._visited is not None:
            starts = sorted({*map(_START, self._ages), *map(_START, shards), *map(_START, self._visited.shards)})
            self._ages = [_older(self.of(start)._replace(start=start), reading, self._visited) for start in starts]
        self._visited = reading

    def of(self, partition_key: bytes) -> Age:
        """Return the age of a row with this partition key that the point visited last has saved."""
        return self._ages[bisect_right(self._ages, partition_key, key=_START) - 1]


def _older(age: Age, earlier: _Reading, later: _Reading) -> Age:
    """Add the time between two consecutive points to an age.

    Without shard clocks, the time of day is added as an estimate, unless the later point was delayed, as by an outage.
    If the two points have read different clocks, the later point has all rows with a TTL, so the wrong difference is
    never used.
    """
    begin_ms, end_ms = earlier.clock_ms(age.start), later.clock_ms(age.start)
    if begin_ms is not None and end_ms is not None:
        return age._replace(exact_ms=age.exact_ms + end_ms - begin_ms)
    passed_ms = later.point.time_ms - earlier.point.time_ms
    is_on_time = passed_ms <= later.point.every_ms + _ON_TIME_MS
    return age._replace(estimated_ms=age.estimated_ms + passed_ms) if is_on_time else age
