"""The empty files beside the backups that say which cluster and job has saved them, and which owns the location.

.BACKUP.saved-by-CLUSTER     a label; BACKUP is the name of the backup, and CLUSTER the id in hexadecimal digits
.BACKUP.kept-N-MS            a promise: a job with --keep N and --keep-for MS keeps the backup; both can be empty
.zkv-MS.adopted-by-CLUSTER   a firm claim; MS is its time in milliseconds since 1970
.zkv-MS.restored-by-CLUSTER  the claim of a restore
.zkv-MS.switched-by-CLUSTER  a planned switch has begun; with -ID after it, the last point has this id and time

One listing shows them all, also for backups that are damaged or have another key.
"""

import re
from collections.abc import Iterable
from typing import Final, NamedTuple

from zkv.backup.locations import Location
from zkv.backup.owners.claims import Claim, Switch
from zkv.backup.stores import Stored

_LABEL: Final = re.compile(r"\.(zkv-.+\.zkv)\.saved-by-([0-9a-f]+)")
_PROMISE: Final = re.compile(r"\.(zkv-.+\.zkv)\.kept-([0-9]*)-([0-9]*)")
_CLAIM: Final = re.compile(r"\.zkv-([0-9]{13})\.(adopted|restored)-by-([0-9a-f]+)")
_SWITCH: Final = re.compile(r"\.zkv-([0-9]{13})\.switched-by-([0-9a-f]+)(?:-([0-9a-f]{16}))?")


class Label(NamedTuple):
    """The record that a cluster has saved a backup, or has begun to."""

    backup: str
    cluster: str


class Promise(NamedTuple):
    """The record that a job keeps a backup, with that job's retention. Without both values, it keeps all backups."""

    backup: str
    keep: int | None
    keep_for_ms: int | None


Mark = Label | Claim | Promise | Switch


def cluster_name(cluster: int) -> str:
    """Return the id of a cluster as `zkv status` shows it."""
    return f"{cluster:x}"


def file_of(mark: Mark) -> str:
    """Return the name of a mark's file."""
    if isinstance(mark, Label):
        return f".{mark.backup}.saved-by-{mark.cluster}"
    if isinstance(mark, Promise):
        return f".{mark.backup}.kept-{mark.keep or ''}-{'' if mark.keep_for_ms is None else mark.keep_for_ms}"
    if isinstance(mark, Switch):
        return f".zkv-{mark.time_ms:013d}.switched-by-{mark.cluster}{mark.point and '-'}{mark.point}"
    return f".zkv-{mark.after_ms:013d}.{'adopted' if mark.is_firm else 'restored'}-by-{mark.cluster}"


def write_mark(location: Location, mark: Mark) -> None:
    """Create a mark's file. Raises OSError."""
    with location.store.create(file_of(mark)):
        pass


def labels_in(files: Iterable[Stored]) -> dict[Label, float]:
    """Return the labels among these files, each with the time at which it was written."""
    return {Label(found[1], found[2]): file.modified_s for file in files if (found := _LABEL.fullmatch(file.name))}


def promises_in(files: Iterable[Stored]) -> list[Promise]:
    """Return the promises among these files."""
    matches = filter(None, [_PROMISE.fullmatch(file.name) for file in files])
    return [Promise(one[1], int(one[2]) if one[2] else None, int(one[3]) if one[3] else None) for one in matches]


def claims_in(files: Iterable[Stored]) -> list[Claim]:
    """Return the claims among these files, the oldest first."""
    matches = filter(None, [_CLAIM.fullmatch(file.name) for file in files])
    return sorted([Claim(int(found[1]), found[2] == "adopted", found[3]) for found in matches])


def switches_in(files: Iterable[Stored]) -> list[Switch]:
    """Return the records of planned switches among these files."""
    matches = filter(None, [_SWITCH.fullmatch(file.name) for file in files])
    return [Switch(int(found[1]), found[3] or "", found[2]) for found in matches]
