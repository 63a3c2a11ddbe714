"""Which point a time names, and which times the names of a log cover."""

import time
from collections.abc import Iterator
from datetime import UTC, datetime

import pytest

from zkv.backup.points import stored
from zkv.backup.points.timeline import NO_PARENT, PointName, Timeline, shown_time
from zkv.cli.backups.backup_points import parse_time
from zkv.errors import InvalidRequest

pytestmark = pytest.mark.rule(70)

BASE = "zkv-19700101T000000Z.0000000a.zkv"


def log(*times_s: int, writer: int = 1, parent: str = NO_PARENT) -> list[PointName]:
    ids = [f"{writer:08x}{one:08x}" for one in times_s]
    return [
        PointName(one * 1_000, BASE, *names, 5_000) for one, *names in zip(times_s, ids, [parent, *ids], strict=False)
    ]


def timeline(points: list[PointName]) -> Timeline:
    return Timeline([BASE, "notes.txt", f"{points[0].file}.unfinished", *[point.file for point in points]])


def test_time_names_the_last_point_before_it() -> None:
    points = log(10, 15, 20)
    chosen = [timeline(points).choose(time_ms).time_ms for time_ms in (10_000, 14_999, 15_000, 24_999, None)]
    assert chosen == [10_000, 10_000, 15_000, 20_000, 20_000]


@pytest.mark.parametrize("time_ms", [9_999, 20_000, 59_999, 70_000])
def test_time_outside_the_ranges_is_refused_with_them(time_ms: int) -> None:
    with pytest.raises(InvalidRequest) as error:
        timeline(log(10, 15, 60, 65)).choose(time_ms)
    assert "but {} to {}, {} to {}".format(*map(shown_time, (10_000, 15_000, 60_000, 65_000))) in error.value.what


def test_points_after_a_missing_segment_are_refused() -> None:
    first, _, third = log(10, 15, 20)
    assert timeline([first, third]).choose(10_000) == first
    for time_ms in (16_000, 20_000, None):
        with pytest.raises(InvalidRequest, match=f"the segment before {third.file} is missing"):
            timeline([first, third]).choose(time_ms)


def test_two_writers_have_a_branch_each() -> None:
    one = log(10, 15, 20)
    other = log(16, 21, writer=2, parent=one[0].id)
    both = timeline(one + other)
    assert both.chain(both.choose(None)) == [other[1], other[0], one[0]]
    assert [tuple(covered) for covered in both.ranges()] == [(10_000, 21_000, 5)]
    _, *broken = log(12, 17, 22, writer=3, parent=one[0].id)
    assert timeline(one + broken).choose(None) == one[2]


@pytest.fixture
def madrid() -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")
        time.tzset()
        yield
    time.tzset()


@pytest.mark.usefixtures("madrid")
@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("0:05", "2026-12-27T00:05:00.000+01:00"),
        ("14:05:30.25", "2026-12-27T14:05:30.250+01:00"),
        ("10m ago", "2026-12-27T00:20:00.000+01:00"),
        ("63d ago", "2026-10-25T01:30:00.000+02:00"),
        ("14:05Z", "2026-12-26T15:05:00.000+01:00"),
        ("2026-07-01 14:05", "2026-07-01T14:05:00.000+02:00"),
        ("2026-12-26T14:05:00.001-05:00", "2026-12-26T20:05:00.001+01:00"),
    ],
)
def test_times_are_local_unless_they_have_a_zone(text: str, shown: str) -> None:
    now = datetime(2026, 12, 26, 23, 30, tzinfo=UTC)
    assert shown_time(parse_time(text, now)) == shown
    assert parse_time(shown, now) == parse_time(text, now)


@pytest.mark.usefixtures("madrid")
@pytest.mark.parametrize("text", ["2:30", "2026-10-25T02:30", "2026-03-29T02:30"])
def test_local_time_that_is_repeated_or_skipped_is_refused(text: str) -> None:
    with pytest.raises(InvalidRequest, match=r"30:00.000\+0.:00 or 2026"):
        parse_time(text, datetime(2026, 10, 25, 12, tzinfo=UTC))


@pytest.mark.parametrize("text", ["", "noon", "25:00", "1405", "0001-01-01T00:00", "10 ago", "-1m ago", "1e9d ago"])
def test_other_text_is_refused(text: str) -> None:
    with pytest.raises(InvalidRequest, match="is not a time"):
        parse_time(text, datetime.now(UTC))


def test_changed_keys_are_found_after_they_have_left_the_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(stored, "_KEYS_IN_MEMORY", 3)
    keys = stored.ChangedKeys()
    for number in range(8):
        keys.add(b"%d" % number)
    assert [b"%d" % number in keys for number in range(10)] == [True] * 8 + [False] * 2
    keys.close()
