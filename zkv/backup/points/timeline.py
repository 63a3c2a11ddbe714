"""Finds from the file names alone which times a continuous backup covers, without reading or decrypting a file.

A segment is named TIME-ID-PARENT-INTERVAL.point, with times in ms. It has the changes since its parent segment. The
first segment of a log has no parent, and describes the full backup. No name is used twice, so two writers cannot damage
a log: they only give it two branches.
"""

import re
from collections.abc import Iterable
from datetime import UTC, datetime, timedelta
from typing import Final, NamedTuple

from zkv.errors import InvalidRequest

NO_PARENT: Final = "0"
# A point that is later than planned by more than this follows a gap. A restore to a time in a gap is refused, and
# deletes nothing.
_LATE_MS: Final = 10_000
_SHOWN_RANGES: Final = 5
_NAME: Final = re.compile(r"(.+)\.log/([0-9]{13})-([0-9a-f]{16})-([0-9a-f]{16}|0)-([0-9]{1,12})\.point")


class PointName(NamedTuple):
    """What the file name of a segment says about its point.

    The point contains no write that was sent after `time_ms`. `base` is the name of its full backup, `parent` is the
    `id` of the previous point, and `every_ms` is the planned time until the next point.
    """

    time_ms: int
    base: str
    id: str
    parent: str
    every_ms: int

    @property
    def file(self) -> str:
        """The name of the point's segment in its location."""
        return f"{self.base.removesuffix('.zkv')}.log/{self.time_ms:013d}-{self.id}-{self.parent}-{self.every_ms}.point"


class CoveredRange(NamedTuple):
    """A span of time without a gap: the times of its first and its last point, and the number of its points."""

    first_ms: int
    last_ms: int
    points: int

    def __str__(self) -> str:
        return f"{shown_time(self.first_ms)} to {shown_time(self.last_ms)}"


def shown_time(time_ms: int) -> str:
    """Format a time in milliseconds since 1970 as ISO 8601 in the local zone, which `zkv restore --to` accepts."""
    moment = datetime.fromtimestamp(0, UTC) + timedelta(milliseconds=time_ms)
    return moment.astimezone().isoformat(timespec="milliseconds")


class Timeline:
    """The points of continuous backups that a list of file names contains.

    `points` has all of them, the oldest first. `restorable` has only those whose full backup and earlier segments all
    exist.
    """

    def __init__(self, files: Iterable[str]) -> None:
        self._files = set(files)
        found = filter(None, map(_NAME.fullmatch, self._files))
        self.points = sorted([PointName(int(one[2]), f"{one[1]}.zkv", one[3], one[4], int(one[5])) for one in found])
        self._whole: dict[tuple[str, str], PointName] = {}
        for point in self.points:
            if point.base in self._files and (point.parent == NO_PARENT or (point.base, point.parent) in self._whole):
                self._whole[point.base, point.id] = point
        self.restorable = list(self._whole.values())

    def has(self, point: PointName) -> bool:
        """Return whether all files exist that a restore of this point needs."""
        return (point.base, point.id) in self._whole

    def chain(self, point: PointName) -> list[PointName]:
        """Return a restorable point and all its predecessors back to the full backup, the newest first."""
        found = [point]
        while found[-1].parent != NO_PARENT:
            found.append(self._whole[point.base, found[-1].parent])
        return found

    def ranges(self) -> list[CoveredRange]:
        """Return the spans of time to which a restore is possible, the oldest first."""
        found: list[CoveredRange] = []
        reach_ms = -1
        for point in self.restorable:
            if point.time_ms > reach_ms:
                found.append(CoveredRange(point.time_ms, point.time_ms, 0))
            found[-1] = CoveredRange(found[-1].first_ms, point.time_ms, found[-1].points + 1)
            reach_ms = point.time_ms + point.every_ms + _LATE_MS
        return found

    def missing(self) -> str:
        """Return a message that names the missing file of the first point that cannot be restored, or "" if all can."""
        broken = next((point for point in self.points if not self.has(point)), None)
        if broken is None:
            return ""
        return f"{f'the segment before {broken.file}' if broken.base in self._files else broken.base} is missing"

    def choose(self, time_ms: int | None) -> PointName:
        """Return the last restorable point at or before `time_ms`, or the latest point if `time_ms` is None.

        Raises InvalidRequest if there is no point, or if the time is in a gap or outside the covered times. A missing
        file of the point raises it too, unless another writer has saved a point shortly before.
        """
        if not self.points:
            raise InvalidRequest("no continuous backup is there", advice="`zkv backups follow` writes one")
        until_ms = self.points[-1].time_ms if time_ms is None else time_ms
        named = next((point for point in reversed(self.points) if point.time_ms <= until_ms), None)
        chosen = next((point for point in reversed(self.restorable) if point.time_ms <= until_ms), None)
        ranges = self.ranges()
        is_near = chosen is not None and until_ms - chosen.time_ms < chosen.every_ms  # also if a gap follows
        is_covered = is_near or any(one.first_ms <= until_ms <= one.last_ms for one in ranges) or time_ms is None
        if is_covered and named and chosen and (chosen == named or self._stands_in(chosen, named)):
            return chosen
        nearest = sorted(ranges, key=lambda one: min(abs(one.first_ms - until_ms), abs(one.last_ms - until_ms)))
        covered = ", ".join(map(str, sorted(nearest[:_SHOWN_RANGES]))) or "no time"
        what = f"the backup does not cover {shown_time(until_ms)}, but {covered}"
        missing = self.missing()
        advice = "give a covered time" if missing else "give a covered time, or `latest`"
        raise InvalidRequest(f"{what}; {missing}" if missing else what, advice=advice)

    def _stands_in(self, point: PointName, broken: PointName) -> bool:
        """Return whether `point` may be restored instead of the later point `broken`, which lacks a file.

        It may if another writer has saved it after the damage began, and less than one interval before `broken`.
        """
        first = next(one for one in self.points if one.base == broken.base and not self.has(one))
        return first.time_ms < point.time_ms and broken.time_ms - point.time_ms < broken.every_ms
