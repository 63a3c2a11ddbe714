"""Finds the points of one cluster in a location, for its standby. It writes nothing."""

from collections.abc import Iterator
from contextlib import contextmanager
from functools import cached_property
from typing import BinaryIO, Final

from zkv.backup.encryption import Keys
from zkv.backup.format import Header
from zkv.backup.locations import Location, open_location
from zkv.backup.names import backup_of_log, log_prefix
from zkv.backup.owners.marks import cluster_name, labels_in
from zkv.backup.points.segment import Point, read_segment
from zkv.backup.points.stored import PointArchive, timeline_of
from zkv.backup.points.timeline import NO_PARENT, PointName, Timeline
from zkv.backup.restorable import Choice
from zkv.backup.standby.succession import may_follow
from zkv.errors import InvalidRequest

_TRIED: Final = 8  # of the later points. Only the first one of each branch can have a parent that is early enough.


def location_of(address: str) -> str:
    """Return the location in the path or URL of a segment."""
    return f"{address.rsplit('/', 2)[0]}/"


class Source:
    """The points that the cluster with the id `cluster` has saved. The methods raise OSError or ZkvError.

    `path` is the URL or the absolute path of the location. It is opened only when needed, since that takes credentials.
    """

    def __init__(self, path: str, keys: Keys, cluster: int) -> None:
        self.path = f"{path.rstrip('/')}/"
        self.cluster = cluster
        self._keys = keys
        self._damaged: set[PointName] = set()
        self._listed: list[PointName] = []

    @cached_property
    def location(self) -> Location:
        """The location."""
        return open_location(self.path, self._keys)

    def latest(self) -> PointArchive:
        """Open the latest point for a restore."""
        return Choice(self.location, cluster_name(self.cluster)).point(None, lambda line: None)

    def described(self, name: PointName) -> tuple[Point, Header]:
        """Read the beginning of a segment."""
        with self.reading(name) as file:
            return read_segment(file, name)[:2]

    @contextmanager
    def reading(self, name: PointName) -> Iterator[BinaryIO]:
        """Provide the decrypted segment. If the block finds it damaged, no later search returns it."""
        try:
            with self.location.checking(), self.location.reading(name.file) as file:
                yield file
        except InvalidRequest as error:
            self._damaged.add(name)
            raise type(error)(f"{name.file}: {error.what}", advice=error.advice) from error

    def child(self, present: PointName) -> PointName | None:
        """Return a point whose parent is `present`, or None. A backlog of such points is listed only once."""
        if not self._listed or self._listed[0].parent != present.id or self._listed[0] in self._damaged:
            self._listed = self._after(log_prefix(present.base), present.time_ms)
        for place, name in enumerate(self._listed):
            if name.parent == present.id and name not in self._damaged:
                del self._listed[: place + 1]
                return name
        return None

    def later(self, time_ms: int) -> list[PointName]:
        """Return the points of all logs after this time, the oldest first."""
        files, prefixes = self.location.store.children("")
        labels = labels_in(files)
        own = {label.backup for label in labels if label.cluster == cluster_name(self.cluster)}
        others = {label.backup for label in labels} - own
        found: list[PointName] = []
        for prefix in sorted(prefixes, reverse=True):  # an old log gets its last point before a new one gets its second
            if (base := backup_of_log(prefix)) and base not in others and (names := self._after(prefix, time_ms)):
                found += names if base in own or self.described(names[0])[0].cluster == self.cluster else []
        return sorted(found)

    def successor(self, present: Point, later: list[PointName]) -> PointName | None:
        """Return the first of the `later` points whose segment may follow `present`, or None."""
        for name in [one for one in later if one.parent != NO_PARENT and one not in self._damaged][:_TRIED]:
            sound = [one for one in timeline_of(self.location, name.base).points if one not in self._damaged]
            parent = next((one for one in sound if one.id == name.parent), None)
            if parent and may_follow(present, self.described(parent)[0], self.described(name)[0]):
                return name
        return None

    def _after(self, log: str, time_ms: int) -> list[PointName]:
        files = self.location.store.files_after(log, f"{log}{time_ms:013d}")
        return [one for one in Timeline([file.name for file in files]).points if one.time_ms > time_ms]
