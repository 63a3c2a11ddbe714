"""Which point may follow another in a standby, and whether the checker of promotions finds a wrong copy."""

import pytest

from tools.standby.checker import Row, Tables, differences
from zkv.backup.format import Header
from zkv.backup.owners.claims import Claim, Switch, successor_of, switch_of
from zkv.backup.points.segment import Point
from zkv.backup.points.timeline import PointName
from zkv.backup.standby.succession import elapsed, has_writes_of, may_follow, whole_ranges
from zkv.core.client.transactions.open_snapshot import ShardPosition
from zkv.ids import TableId


def shard(counter: int, start: bytes = b"", *, whole: bool = False, clock_ms: int = 0, **more: object) -> ShardPosition:
    return ShardPosition(start, counter, whole, clock_ms=clock_ms)._replace(**more)


def point(time_ms: int, *shards: ShardPosition, table: int = 1, cluster: int = 7) -> Point:
    return Point(PointName(time_ms, "base", str(time_ms), "", 1_000), cluster, 0, 0, ((TableId(table), shards),))


PRESENT = point(20, shard(5), shard(8, b"m"))
PREPARED = point(20, shard(5, deciding=(1,)), shard(8, b"m"))
CASES = {
    "its child": (PRESENT, PRESENT, point(30, shard(5), shard(9, b"m")), True),
    "an earlier parent": (PRESENT, point(10, shard(4)), point(30, shard(9)), True),
    "a later parent without changes": (PRESENT, point(25, shard(5), shard(8, b"m")), point(30, shard(9)), True),
    "a later parent": (PRESENT, point(15, shard(5), shard(9, b"m")), point(30, shard(9)), False),
    "all rows of the shard": (PRESENT, point(25, shard(6)), point(30, shard(9, whole=True), shard(9, b"m")), True),
    "an earlier snapshot": (PRESENT, point(10, shard(4)), point(30, shard(5), shard(7, b"m")), False),
    "an earlier time": (PRESENT, point(10, shard(4)), point(19, shard(9)), False),
    "another cluster": (PRESENT, PRESENT, point(30, shard(9), cluster=8), False),
    "a new table": (PRESENT, point(10, shard(4)), point(30, shard(1, whole=True), table=2), True),
    "changes of an unknown table": (PRESENT, point(25, shard(1), table=2), point(30, shard(1), table=2), False),
    "perhaps before a commit": (PREPARED, point(10, shard(4)), point(30, shard(5), shard(8, b"m")), False),
}


@pytest.mark.rule(121)
@pytest.mark.parametrize("case", CASES)
def test_a_segment_follows_only_a_state_between_its_parent_and_itself(case: str) -> None:
    *points, expected = CASES[case]
    assert may_follow(*points) is expected


def test_a_later_time_alone_does_not_show_the_writes_of_the_last_point() -> None:
    assert has_writes_of(PRESENT, PRESENT)
    assert has_writes_of(point(30, shard(8)), PRESENT)
    assert not has_writes_of(point(30, shard(7)), PRESENT)
    assert not has_writes_of(point(30, shard(5), shard(8, b"m")), PREPARED)


def test_each_range_ages_by_the_clock_of_its_shard() -> None:
    before = point(10, shard(1, clock_ms=100), shard(1, b"m", clock_ms=700))
    shards = [shard(1, whole=True), shard(1, b"c", clock_ms=150), shard(1, b"m", clock_ms=750)]
    shards += [shard(1, b"p", clock_ms=720), shard(1, b"t", whole=True)]
    assert elapsed(before, point(20, *shards), 0) == [(b"", 50), (b"p", 20)]
    assert whole_ranges(shards) == [(b"", b"c"), (b"t", b"")]


def test_a_switch_counts_until_its_cluster_takes_over_again() -> None:
    switches, taken = [Switch(5, "", "a"), Switch(6, "id", "a")], Claim(6, is_firm=True, cluster="b")
    assert (switch_of("a", switches, [taken]), successor_of("a", [taken])) == (switches[1], taken)
    assert switch_of("a", switches[1:], []) is None, "an undo has deleted the beginning"
    claims = [taken, Claim(9, is_firm=True, cluster="a"), Claim(10, is_firm=False, cluster="c")]
    assert (switch_of("a", switches, claims), successor_of("a", claims)) == (None, None)


SAVED = {b"a": Row(b"1", 0), b"b": Row(b"2", 5_000), b"c": Row(b"3", 9_000), b"d": Row(b"4", 50)}
RIGHT = {b"a": Row(b"1", 0, 11), b"b": Row(b"2", 4_900, 12), b"c": Row(b"3", 8_900, 13)}


@pytest.mark.parametrize(
    ("present", "found"),
    [
        ({"t": RIGHT}, ""),
        ({"t": RIGHT, "u": {}}, "only on one side"),
        ({"t": RIGHT | {b"e": Row(b"", 0, 14)}}, "not in the point"),
        ({"t": {key: RIGHT[key] for key in (b"a", b"c")}}, "is missing"),
        ({"t": RIGHT | {b"a": Row(b"0", 0, 11)}}, "differs"),
        ({"t": RIGHT | {b"b": Row(b"2", 0, 12)}}, "differs"),
        ({"t": RIGHT | {b"a": Row(b"1", 0, 10)}}, "a version"),
        ({"t": RIGHT | {b"b": Row(b"2", 4_901, 12)}}, "from 99 to 100 ms"),
        ({"t": RIGHT | {b"b": Row(b"2", 4_000, 12), b"c": Row(b"3", 8_000, 13)}}, "from 1000 to 1000 ms"),
    ],
)
def test_the_checker_finds_each_kind_of_difference(present: Tables, found: str) -> None:
    lines = differences(Header(0, 10, ()), {"t": SAVED}, present, served_ms=200)
    assert [found in line for line in lines] == ([True] if found else [])
