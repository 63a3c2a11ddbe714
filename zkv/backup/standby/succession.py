"""Decides which point may follow another one in a standby, and what differs between the two.

A segment has the last change of each row since its parent. So it also leads to its point from each state between the
two. That lets a standby change to the log of a new full backup, or to the branch of another writer. The version
counters of the shards show the order of two points, because they never fall for a key (rule 15).
"""

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from operator import attrgetter

from zkv.backup.points.ages import Ages
from zkv.backup.points.segment import Point
from zkv.core.client.transactions.open_snapshot import ShardPosition
from zkv.core.shardmap.partitioner import KeyRange

Shards = Sequence[ShardPosition]


def may_follow(present: Point, parent: Point, later: Point) -> bool:
    """Whether the segment of `later`, which has the changes since `parent`, leads from `present` to `later`."""
    if later.cluster != present.cluster or later.name.time_ms <= present.name.time_ms:
        return False
    tables, parents = dict(present.tables), dict(parent.tables)
    for table, shards in later.tables:
        if table in tables:
            if not all(_is_between(*three) for three in _aligned(parents.get(table, shards), tables[table], shards)):
                return False
        elif not all(one.is_whole for one in shards):
            return False
    return parent.name == present.name or not _may_lack_commit(later, present)


def _is_between(parent: ShardPosition, present: ShardPosition, later: ShardPosition) -> bool:
    return later.is_whole or parent.counter <= present.counter <= later.counter


def has_writes_of(present: Point, last: Point) -> bool:
    """Whether `present` has all writes of the point `last`."""
    if present.name == last.name:
        return True
    tables = dict(present.tables)
    if present.name.time_ms <= last.name.time_ms or any(table not in tables for table, _ in last.tables):
        return False
    pairs = [pair for table, shards in last.tables for pair in _aligned(tables[table], shards)]
    return all(own.counter >= other.counter for own, other in pairs) and not _may_lack_commit(present, last)


def _may_lack_commit(point: Point, other: Point) -> bool:
    """Whether `other` can have prepared writes that were committed after `point`, which no counter would show."""
    counters = [{(table, one.counter) for table, shards in each.tables for one in shards} for each in (point, other)]
    return counters[0] == counters[1] and any(one.deciding for _, shards in other.tables for one in shards)


def _aligned(*tables: Shards) -> Iterator[list[ShardPosition]]:
    """Yield, for each key at which a shard of one of the tables begins, the shard of each table that owns this key."""
    for start in sorted({one.start for shards in tables for one in shards}):
        yield [shards[bisect_right(shards, start, key=attrgetter("start")) - 1] for shards in tables]


def whole_ranges(shards: Shards) -> list[KeyRange]:
    """Return the ranges of partition keys for which a segment has all rows, and not only the changes."""
    ends = [*[one.start for one in shards[1:]], b""]
    return [(one.start, end) for one, end in zip(shards, ends, strict=True) if one.is_whole]


def elapsed(present: Point, later: Point, place: int) -> list[tuple[bytes, int]]:
    """Return how many ms the unchanged rows of the table `later.tables[place]` have aged since `present` (rule 70).

    Each entry holds from its partition key to that of the next, and neighbours differ.
    """
    table, shards = later.tables[place]
    earlier, ages = dict(present.tables)[table], Ages()
    ages.visit(later.name, shards)
    ages.visit(present.name, earlier)
    found: list[tuple[bytes, int]] = []
    for before, after in _aligned(earlier, shards):
        start = max(before.start, after.start)
        time_ms = max(0, ages.of(start).exact_ms)
        if not after.is_whole and not (found and found[-1][1] == time_ms):  # a whole shard has no unchanged rows
            found.append((start if found else b"", time_ms))
    return found or [(b"", 0)]


def value_at(steps: Sequence[tuple[bytes, int]], key: bytes) -> int:
    """Return the value that holds for a partition key in a list such as that of `elapsed`."""
    return steps[bisect_right(steps, key, key=lambda step: step[0]) - 1][1]
