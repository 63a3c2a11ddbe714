"""The names of the backups in a location. `owners.marks` adds hidden files. Other files are not touched.

zkv-TIME.zkv           a backup of all tables; TIME is in UTC
zkv-TIME-SERIES.zkv    a backup of some tables; SERIES is a hash of their names
zkv-TIME.WRITER.zkv    a backup of all tables by a continuous backup; WRITER is random, so two never have one name
zkv-TIME.WRITER.log/   the changes after the backup of the same name
NAME.parts/            the rows of the backup NAME.zkv, if that is large (see `parts`)
"""

import re
import time
from calendar import timegm
from collections.abc import Iterable
from hashlib import sha256
from typing import Final, NamedTuple

from zkv.backup.locations import Location
from zkv.backup.points.timeline import Timeline

# An unfinished file without a write for so long has no writer. If the writer of a deleted file was only slow, it fails,
# and reports no backup.
ABANDONED_S: Final = 86_400
_TIME: Final = "%Y%m%dT%H%M%SZ"
_NAME: Final = re.compile(r"zkv-([0-9]{8}T[0-9]{6}Z)(?:-([0-9a-f]{8})|\.[0-9a-f]{8})?\.zkv")


class Backup(NamedTuple):
    """A backup in a location, as far as the names and sizes of the files describe it.

    `series` identifies the selection of tables, and is "" for a backup of all tables. `size` includes the parts. A
    continuous backup also has a log of later changes. `log` is the size of that log in bytes, or 0 without a log, and
    `log_until_s` is the time of its last point.
    """

    name: str
    created_s: int
    series: str
    size: int = 0
    log: int = 0
    log_until_s: float = 0

    @property
    def until_ms(self) -> int:
        """The time of the last point, or without a log that of the backup."""
        return round(max(self.created_s, self.log_until_s) * 1_000)


def series_of(tables: Iterable[str]) -> str:
    """Return the id that all backups of exactly these tables share.

    An empty selection means all tables, and gives "".
    """
    names = "\0".join(sorted(set(tables)))
    return sha256(names.encode()).hexdigest()[:8] if names else ""


def backup_name(created_s: int, tables: Iterable[str] = (), *, writer: str = "") -> str:
    """Return the file name for a new backup of these tables, or of all tables if none is given.

    A continuous backup passes 8 random hexadecimal digits as `writer`, so that two processes never choose the same
    name.
    """
    series = series_of(tables)
    return f"zkv-{time.strftime(_TIME, time.gmtime(created_s))}{series and '-'}{series}{writer and '.'}{writer}.zkv"


def log_prefix(name: str) -> str:
    """Return the prefix under which the log of the backup `name` has its files."""
    return f"{name.removesuffix('.zkv')}.log/"


def parts_prefix(name: str) -> str:
    """Return the prefix under which the backup `name` has its parts."""
    return f"{name.removesuffix('.zkv')}.parts/"


def backup_of_parts(prefix: str) -> str | None:
    """Return the name of the backup whose parts have this prefix, or None if it is no such prefix."""
    name = f"{prefix.removesuffix('.parts/')}.zkv"
    return name if named(name) is not None and prefix == parts_prefix(name) else None


def backup_of_log(prefix: str) -> str | None:
    """Return the name of the backup whose log has this prefix, or None if the prefix is not that of a log."""
    name = f"{prefix.removesuffix('.log/')}.zkv"
    return name if named(name) is not None and prefix == log_prefix(name) else None


def named(name: str) -> Backup | None:
    """Parse the time and the series from the file name of a backup. Returns None for any other file name."""
    found = _NAME.fullmatch(name)
    try:
        return Backup(name, timegm(time.strptime(found[1], _TIME)), found[2] or "") if found else None
    except ValueError:
        return None


def backups_in(location: Location) -> list[Backup]:
    """List the backups of a location, the oldest first, with the sizes of their files and logs. No file is read."""
    files, prefixes = location.store.children("")
    found = []
    for file in sorted(files):
        if (backup := named(file.name)) is not None:
            log = location.list(log_prefix(file.name)) if log_prefix(file.name) in prefixes else []
            until_ms = max([point.time_ms for point in Timeline([one.name for one in log]).points], default=0)
            log_bytes = sum(max(one.size, 1) for one in log)
            parts = location.sizes(parts_prefix(file.name)) if parts_prefix(file.name) in prefixes else {}
            size = file.size + sum(parts.values())
            found.append(backup._replace(size=size, log=log_bytes, log_until_s=until_ms / 1_000))
    return found
