"""Decides whether a backup or point can be restored (rule 100). Restore, verify and retention ask here.

It can be restored if each file of its chain exists and can be read to its end. The chain of a backup is that one file.
The chain of a point is its full backup and each segment up to its own, as `Timeline.chain` lists them. A backup that is
chosen only by its time must also not hide those of another cluster (rule 87).

`points.chain_watch` answers the same question for a continuous backup, as far as the sizes of the files show it.
"""

from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import NamedTuple

from zkv.backup.archives import Archive, newest_backup, stored_archive
from zkv.backup.format import Header, rows_in
from zkv.backup.interruptions import check_interruption
from zkv.backup.locations import Location
from zkv.backup.names import backup_of_log, named
from zkv.backup.owners.duties import Note, check_choice
from zkv.backup.owners.inventory import Inventory, is_known
from zkv.backup.points.stored import PointArchive, timeline_of, verify_log
from zkv.backup.points.timeline import NO_PARENT, shown_time
from zkv.errors import InvalidRequest


class Verified(NamedTuple):
    """What an intact backup or point has: its header, the number of rows of each table, and the points in its log."""

    header: Header
    rows: dict[str, int]
    points: int


def verify_archive(
    archive: Archive, location: Location | None, report: Callable[[int], None] = lambda rows: None
) -> Verified:
    """Read a whole backup or point. If `location` has a log of that backup, read each of its points too.

    Raises InvalidRequest if one of them cannot be restored, or OSError. `report` gets the number of rows so far.
    """
    counts: Counter[int] = Counter()
    header, pieces = archive.read()
    for piece in pieces:
        check_interruption()
        counts[piece.table] += rows_in(piece)
        report(counts.total())
    name = name_of(archive)
    points = verify_log(location, name).points if location is not None and named(name) is not None else []
    return Verified(header, {table.name: counts[place] for place, table in enumerate(header.tables)}, len(points))


def lost_backups(location: Location) -> list[str]:
    """Return the names of the full backups that are missing although their logs are there.

    A log that is older than all backups of its cluster does not count, because retention deletes a backup first.
    """
    files, prefixes = location.store.children("")
    present = {file.name for file in files if named(file.name)}
    missing = set(filter(None, map(backup_of_log, prefixes))) - present
    if missing:
        missing -= Inventory(location).deleted_before()
    return sorted([name for name in missing if name > min(present, default="") and timeline_of(location, name).points])


def name_of(archive: Archive) -> str:
    """Return the file name of a backup, without its location."""
    return archive.name.rpartition("/")[2]


class Choice:
    """Chooses the backup or point of a location that a restore takes. `cluster` limits it to that cluster's backups.

    The constructor and the methods raise InvalidRequest if the choice is in doubt or lacks a file, or OSError.
    """

    def __init__(self, location: Location, cluster: str | None) -> None:
        self._location = location
        self._cluster = cluster
        self._ignored = set() if cluster is None else _of_other_clusters(location, cluster.lower())

    @contextmanager
    def backup(self, note: Note) -> Iterator[Archive]:
        """Open the newest backup of all tables. `note` gets a line if other clusters have saved before it."""
        name = newest_backup(self._location, self._ignored)
        with stored_archive(self._location, name) as archive:
            if self._cluster is None:
                check_choice(self._location, archive, name, None, note)
            yield archive

    def point(self, time_ms: int | None, note: Note) -> PointArchive:
        """Open the last point at or before `time_ms`, or the latest point if `time_ms` is None."""
        archive = PointArchive(self._location, time_ms, self._ignored)
        if self._cluster is None:
            check_choice(self._location, archive, archive.point.base, archive.point.time_ms, note)
        return archive

    def require_no_later_point(self, archive: Archive) -> None:
        """Raise InvalidRequest if a restore of this backup would leave out a point of its cluster, in any log.

        Unless a cluster was named, the present owner's points count too: it can have taken the location back.
        A point that lacks a file counts too, because only the operator may decide to do without it.
        """
        name, found = name_of(archive), Inventory(self._location)
        cluster = found.clusters.get(name, "")
        ignored = found.ignored_by(cluster) if is_known(cluster) else set()
        if self._cluster is None:
            ignored &= found.ignored_by(found.owner())
        points = timeline_of(self._location, ignored=ignored).points
        backup = named(name)
        assert backup is not None
        first = next((one for one in points if one.base == name and one.parent == NO_PARENT), None)
        saved_ms = backup.created_s * 1_000 if first is None else first.time_ms
        if later := [one for one in points if one.time_ms >= saved_ms and one != first]:
            what = f"{self._location.address()} has points after its last full backup"
            advice = f"add `--to latest`, or --to with a time; for the full backup alone, give {archive.name}"
            raise InvalidRequest(f"{what}, until {shown_time(later[-1].time_ms)}", advice=advice)

    def verify_later_point(self, verified: Archive) -> None:
        """Verify the latest point, unless it is older than the newest backup, which `verify_archive` has accepted.

        That point can be in another log: beside a daily job, or if its own full backup is missing.
        """
        backup, points = named(name_of(verified)), timeline_of(self._location, ignored=self._ignored).points
        if backup is None or not points or points[-1].time_ms < backup.created_s * 1_000:
            return
        latest = self.point(None, lambda line: None)
        if latest.point.base != backup.name:
            verify_archive(latest, None)


def _of_other_clusters(location: Location, cluster: str) -> set[str]:
    found = Inventory(location)
    if cluster not in found.last:
        what = f"{location.address()} has no backup of all tables of cluster {cluster}"
        raise InvalidRequest(what, advice=f"its clusters are: {', '.join(found.last) or 'none'}")
    return found.ignored_by(cluster)
