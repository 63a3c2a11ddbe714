"""Decides which cluster owns a location."""

from collections.abc import Iterable, Mapping
from typing import NamedTuple


class Claim(NamedTuple):
    """A cluster's claim to own a location after `after_ms`. That of a restore is not firm, and that of a job is."""

    after_ms: int
    is_firm: bool
    cluster: str


def owner_at(time_ms: int, claims: Iterable[Claim], last_ms: Mapping[str, int]) -> str:
    """Return the owner at a time, or "" if there is no backup.

    `last_ms` has the time of each cluster's last backup or point, in the order of their first backups. A claim counts
    once its cluster has saved something after it. The claim of a restore ends if the previous owner saves again,
    because the restore has then only made a copy.
    """
    owner = next(iter(last_ms), "")
    for claim in sorted(claims):
        is_used = claim.after_ms < min(time_ms, last_ms.get(claim.cluster, 0))
        if is_used and (claim.is_firm or last_ms[owner] <= claim.after_ms):
            owner = claim.cluster
    return owner
