"""Decides which cluster owns a location, and whether a cluster is in a planned switch."""

from collections.abc import Iterable, Mapping
from typing import NamedTuple


class Claim(NamedTuple):
    """A cluster's claim to own a location after `after_ms`. That of a restore is not firm, and that of a job is."""

    after_ms: int
    is_firm: bool
    cluster: str


class Switch(NamedTuple):
    """The record that a cluster begins a planned switch. With the id `point`, it has saved its last point by now."""

    time_ms: int
    point: str
    cluster: str


def switch_of(cluster: str, switches: Iterable[Switch], claims: Iterable[Claim]) -> Switch | None:
    """Return the last record of the cluster's planned switch, unless it has adopted the location again since.

    A last point counts only beside the record of the beginning, which an undo deletes before the cluster serves.
    """
    since_ms = max([one.after_ms for one in claims if one.cluster == cluster and one.is_firm], default=0)
    found = [one for one in switches if one.cluster == cluster and one.time_ms > since_ms]
    return None if all(one.point for one in found) else max(found)


def last_adopter(claims: Iterable[Claim]) -> str:
    """Return the cluster of the last firm claim, even if it has not saved yet, or ""."""
    last = successor_of("", claims)
    return last.cluster if last else ""


def successor_of(cluster: str, claims: Iterable[Claim]) -> Claim | None:
    """Return the last firm claim, if it is of another cluster. That of a promotion has the time of its point."""
    last = max([one for one in claims if one.is_firm], default=None)
    return last if last is not None and last.cluster != cluster else None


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
