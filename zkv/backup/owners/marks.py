"""The empty files beside the backups that say which cluster has saved them, and which has adopted the location.

.BACKUP.saved-by-CLUSTER     a label; BACKUP is the name of the backup, and CLUSTER the id in hexadecimal digits
.zkv-MS.adopted-by-CLUSTER   a firm claim; MS is its time in milliseconds since 1970
.zkv-MS.restored-by-CLUSTER  the claim of a restore

One listing shows them all, also for backups that are damaged or have another key.
"""

import re
from collections.abc import Iterable
from typing import Final, NamedTuple

from zkv.backup.locations import Location
from zkv.backup.owners.claims import Claim
from zkv.backup.stores import Stored

_LABEL: Final = re.compile(r"\.(zkv-.+\.zkv)\.saved-by-([0-9a-f]+)")
_CLAIM: Final = re.compile(r"\.zkv-([0-9]{13})\.(adopted|restored)-by-([0-9a-f]+)")


class Label(NamedTuple):
    """The record that a cluster has saved a backup, or has begun to."""

    backup: str
    cluster: str


def cluster_name(cluster: int) -> str:
    """Return the id of a cluster as `zkv status` shows it."""
    return f"{cluster:x}"


def file_of(mark: Label | Claim) -> str:
    """Return the name of a mark's file."""
    if isinstance(mark, Label):
        return f".{mark.backup}.saved-by-{mark.cluster}"
    return f".zkv-{mark.after_ms:013d}.{'adopted' if mark.is_firm else 'restored'}-by-{mark.cluster}"


def write_mark(location: Location, mark: Label | Claim) -> None:
    """Create a mark's file. Raises OSError."""
    with location.store.create(file_of(mark)):
        pass


def labels_in(files: Iterable[Stored]) -> dict[Label, float]:
    """Return the labels among these files, each with the time at which it was written."""
    return {Label(found[1], found[2]): file.modified_s for file in files if (found := _LABEL.fullmatch(file.name))}


def claims_in(files: Iterable[Stored]) -> list[Claim]:
    """Return the claims among these files, the oldest first."""
    matches = filter(None, [_CLAIM.fullmatch(file.name) for file in files])
    return sorted([Claim(int(found[1]), found[2] == "adopted", found[3]) for found in matches])
