"""How much of its TTL a row has used between the point that saved it and a later point (rule 70).

A TTL passes by the clock of its shard, which stands still in an outage (rule 34). So the age of a row is the difference
between the clocks at both points. Release 0.3.0 neither reports nor saves these clocks; there the age is an estimate.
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
    """The time that has passed for the rows from the partition key `start` on."""

    start: bytes
    exact_ms: int
    estimated_ms: int

    def left_of(self, ttl_ms: int) -> int:
        """What remains of a TTL. 0 or less: the row has expired, which only the exact part can show."""
        most_ms = ttl_ms - self.exact_ms
        return max(most_ms - self.estimated_ms, min(most_ms, _SPARED_MS))


class _Reading(NamedTuple):
    """The shards of one table at a point."""

    point: PointName
    shards: Sequence[ShardPosition]

    def clock_ms(self, partition_key: bytes) -> int | None:
        return self.shards[bisect_right(self.shards, partition_key, key=_START) - 1].clock_ms


class Ages:
    """The ages of one table's rows at a point. It visits that point, and then each one before it."""

    def __init__(self) -> None:
        self._ages = [Age(b"", 0, 0)]
        self._visited: _Reading | None = None

    def visit(self, point: PointName, shards: Sequence[ShardPosition]) -> None:
        """From now on, `of` is about the rows that this point has saved."""
        reading = _Reading(point, shards)
        if self._visited is not None:
            starts = sorted({*map(_START, self._ages), *map(_START, shards), *map(_START, self._visited.shards)})
            self._ages = [_older(self.of(start)._replace(start=start), reading, self._visited) for start in starts]
        self._visited = reading

    def of(self, partition_key: bytes) -> Age:
        """The age of the row with this key."""
        return self._ages[bisect_right(self._ages, partition_key, key=_START) - 1]


def _older(age: Age, earlier: _Reading, later: _Reading) -> Age:
    """Add the time between two points. If they have read different clocks, the later one has all rows with a TTL."""
    begin_ms, end_ms = earlier.clock_ms(age.start), later.clock_ms(age.start)
    if begin_ms is not None and end_ms is not None:
        return age._replace(exact_ms=age.exact_ms + end_ms - begin_ms)
    passed_ms = later.point.time_ms - earlier.point.time_ms
    is_on_time = passed_ms <= later.point.every_ms + _ON_TIME_MS
    return age._replace(estimated_ms=age.estimated_ms + passed_ms) if is_on_time else age
