"""Opens what the argument SOURCE and the options `--to` and `--cluster` name, alike for a restore and for `verify`."""

from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from typing import Annotated

import typer

from zkv.backup.archives import Archive, stored_archive, streamed_archive
from zkv.backup.encryption import Keys
from zkv.backup.locations import Location, locate
from zkv.backup.points.stored import PointArchive
from zkv.backup.points.timeline import shown_time
from zkv.backup.restorable import Choice
from zkv.cli.backups.backup_points import not_a_location, parse_time
from zkv.cli.render import data_input, note
from zkv.errors import InvalidRequest

SourceArgument = Annotated[
    str,
    typer.Argument(
        metavar="SOURCE",
        help="A file, - for stdin, s3://BUCKET/NAME.zkv, or the newest backup in a directory or s3://BUCKET/PREFIX/.",
    ),
]
ToOption = Annotated[
    str | None,
    typer.Option(
        "--to",
        metavar="TIME",
        help='The last point of a continuous backup at or before 14:05 (today), an ISO time, "10m ago", or `latest`.',
    ),
]
ClusterOption = Annotated[
    str | None, typer.Option(metavar="ID", help="The cluster whose backup to take, if the location has several.")
]


class Source:
    """A file, stdin, or the choice among the backups of a location.

    `location` is None for stdin. `name` is the name of the one file, or "" if `choice` chooses in the location.
    """

    def __init__(self, path: str, keys: Keys, cluster: str | None) -> None:
        self._path = path
        self._keys = keys
        self.location: Location | None
        self.location, self.name = (None, path) if path == "-" else locate(path, keys)
        self.choice = None if self.location is None or self.name else Choice(self.location, cluster)
        if self.choice is None and cluster is not None:
            advice = "give a directory, or s3://BUCKET/PREFIX/"
            raise InvalidRequest("--cluster chooses among several backups", advice=advice)

    @contextmanager
    def opened(self, to: str | None) -> Iterator[Archive]:
        """Open the backup, or the point that `--to` names. Raises InvalidRequest or OSError."""
        if to is not None:
            yield self._point(to)
            return
        if self.choice is not None:
            opened = self.choice.backup(note)
        elif self.location is not None:
            opened = stored_archive(self.location, self.name, check_time=False)
        else:
            opened = streamed_archive("-", data_input(), self._keys)
        with opened as archive:
            yield archive

    def _point(self, to: str) -> PointArchive:
        time_ms = None if to == "latest" else parse_time(to, datetime.now(UTC))
        if self.choice is None:
            raise not_a_location(self._path)
        archive = self.choice.point(time_ms, note)
        before = ""
        if time_ms is not None:
            before = f", {(time_ms - archive.point.time_ms) / 1_000:.1f} s before the given time"
        note(f"the point is {shown_time(archive.point.time_ms)}{before}")
        return archive
