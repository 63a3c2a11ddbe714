"""Deletes the old backups of a location.

A series is the set of backups that have the same selection of tables. Each cluster's backups are counted apart.
Nothing is deleted unless a newer backup of the same series and cluster has just been read whole, with its log, and can
be restored (rule 100).

A job is known by its retention and by whether it is continuous. Each job's backups are counted apart too, and no job
deletes a backup that another one keeps. A backup without a promise counts for every job.
"""

from collections.abc import Callable, Container, Sequence
from contextlib import suppress
from functools import cache
from typing import NamedTuple

from zkv.backup.archives import stored_archive, unless_deleted
from zkv.backup.locations import Location
from zkv.backup.names import ABANDONED_S, Backup, backup_of_log, backup_of_parts, named
from zkv.backup.owners.inventory import Inventory
from zkv.backup.owners.marks import Label, Promise, file_of, write_mark
from zkv.backup.restorable import verify_archive
from zkv.errors import InvalidRequest
from zkv.storage.whole_files import UNFINISHED


class Policy(NamedTuple):
    """Which backups retention keeps.

    A backup stays if it is among the `keep` newest of its series. It also stays if it, or a point in its log, is at
    most `keep_for_s` seconds old. More backups stay in any case: the newest, the newest with a log, the newest whose
    points can be restored, and the last with a log that began before the period of `keep_for_s`.
    """

    keep: int | None = None
    keep_for_s: float | None = None


class Pruned(NamedTuple):
    """The result of `prune`.

    `deleted` has the names of the deleted backups. `refused` maps the name of each backup that failed its check to the
    reason. Those backups are not deleted. `spared` has the names of those that stay only because other jobs keep them.
    """

    deleted: list[str]
    refused: dict[str, str]
    spared: list[str]

    @property
    def spared_text(self) -> str:
        """A line for the user about `spared`."""
        return f"older backups that stay for jobs with another retention: {len(self.spared)}; see `zkv backups prune`"


class _Job(NamedTuple):
    keep: int | None
    keep_for_ms: int | None
    is_continuous: bool


def record_policy(location: Location, name: str, policy: Policy | None) -> None:
    """Record how long a job keeps its backup `name`. Without a policy, it keeps all."""
    with suppress(OSError):  # the job may have no other right than to write backups
        write_mark(location, _promise(name, policy or Policy()))


def _promise(name: str, policy: Policy) -> Promise:
    return Promise(name, policy.keep, None if policy.keep_for_s is None else round(policy.keep_for_s * 1_000))


def expired(series: Sequence[Backup], policy: Policy, now_s: float, is_good: Callable[[Backup], bool]) -> list[Backup]:
    """Return the backups of one series that the policy allows to delete. `series` must have the oldest first.

    The policy counts from the newest backup that `is_good` accepts, so damaged backups cannot push out intact ones.
    """
    if not _beyond(series, policy, now_s):
        return []  # without reading any
    for count in range(len(series), 0, -1):
        if is_good(series[count - 1]):
            return _without_last_good_log(_beyond(series[:count], policy, now_s), series, is_good)
    return []


def _without_last_good_log(
    old: list[Backup], series: Sequence[Backup], is_good: Callable[[Backup], bool]
) -> list[Backup]:
    """Return the `old` backups, except the newest one of the series that has points and that `is_good` accepts."""
    if not any(one.log_until_s for one in old):
        return old  # without reading a log
    kept = next((one for one in reversed(series) if one.log_until_s and is_good(one)), None)
    return [one for one in old if one != kept]


def _beyond(series: Sequence[Backup], policy: Policy, now_s: float) -> list[Backup]:
    kept = {*series[-(policy.keep or 1) :], *[one for one in series if one.log][-1:]}
    if policy.keep_for_s is not None:
        since_s = now_s - policy.keep_for_s
        kept |= {one for one in series if max(one.created_s, one.log_until_s) >= since_s}
        kept |= {*[one for one in series if one.log and one.created_s < since_s][-1:]}  # can have the point before
    return [one for one in series if one not in kept]


def _kept_by_jobs(
    series: Sequence[Backup], promises: Sequence[Promise], now_s: float, is_good: Callable[[Backup], bool]
) -> set[Backup]:
    """Return the backups of one series that some job keeps."""
    by_name = {one.name: one for one in series}
    jobs: dict[_Job, set[str]] = {}
    for name, keep, keep_for_ms in promises:
        if name in by_name:
            jobs.setdefault(_Job(keep, keep_for_ms, bool(by_name[name].log)), set()).add(name)
    of_all = set(by_name).difference(*jobs.values())
    kept: set[Backup] = set()
    for job, names in jobs.items():
        policy = Policy(job.keep, None if job.keep_for_ms is None else job.keep_for_ms / 1_000)
        if policy == Policy():
            kept |= {by_name[name] for name in names}
        else:
            own = [one for one in series if one.name in names or one.name in of_all]
            kept |= set(own).difference(expired(own, policy, now_s, is_good))
    return kept


def prune(
    location: Location,
    policy: Policy,
    now_s: float,
    *,
    saved: str | None = None,
    dry_run: bool = False,
) -> Pruned:
    """Delete the backups that the policy does not keep, with their logs and with abandoned files. Raises OSError.

    A job passes the name of its new backup as `saved`. That one stays, and only backups of its series and its cluster
    are deleted, if no job keeps them. With `dry_run`, nothing is deleted, and the result names what would be.
    """
    found = Inventory(location)
    groups: dict[tuple[str, str], list[Backup]] = {}
    for backup in found.backups:
        groups.setdefault((backup.series, found.clusters[backup.name]), []).append(backup)
    result = Pruned([], {}, [])

    @cache
    def is_good(backup: Backup) -> bool:
        try:
            with (
                location.checking(),
                unless_deleted(location, backup.name),
                stored_archive(location, backup.name) as archive,
            ):
                verify_archive(archive, location)
                return True
        except InvalidRequest as error:
            result.refused[backup.name] = error.what
        return False

    for _, group in sorted(groups.items()):
        if saved is None or saved in [one.name for one in group]:
            old = [one for one in expired(group, policy, now_s, is_good) if one.name != saved]
            promises = [] if saved is None else [*found.promises, _promise(saved, policy)]
            kept = _kept_by_jobs(group, promises, now_s, is_good) if old else set()
            result.deleted.extend([one.name for one in old if one not in kept])
            result.spared.extend([one.name for one in old if one in kept])
    if not dry_run:
        for name in result.deleted:
            location.delete(name)  # before its parts and its log, so that no backup has a gap
        delete_abandoned_parts(location, now_s, result.deleted)
        _delete_leftovers(location, [*result.deleted, *found.deleted_before()], now_s)
        marks: list[Promise | Label] = [*found.promises, *found.labels]
        for mark in [one for one in marks if one.backup in result.deleted]:
            location.delete(file_of(mark))
    return result


def delete_abandoned_parts(location: Location, now_s: float, deleted: Container[str] = ()) -> None:
    """Delete the parts of the `deleted` backups, and those of backups that were killed. Raises OSError."""
    files, prefixes = location.store.children("")
    present = {file.name for file in files}
    for prefix in prefixes:
        name = backup_of_parts(prefix)
        parts = [] if name is None or name in present else location.list(prefix)
        is_left = name in deleted or all(now_s - file.modified_s > ABANDONED_S for file in parts)
        for file in parts if is_left else ():
            location.delete(file.name)


def _delete_leftovers(location: Location, deleted: Sequence[str], now_s: float) -> None:
    """Delete the logs of deleted backups, and the unfinished files of backups that were killed.

    A log without a backup stays unless it is older than all backups, because a new log can appear before its backup.
    """
    files, prefixes = location.store.children("")
    oldest = min([file.name for file in files if named(file.name)], default="")
    for prefix in prefixes:
        name = backup_of_log(prefix)
        is_left = name is not None and (name in deleted or name < oldest)
        for file in location.list(prefix) if is_left else ():
            location.delete(file.name)
    for file in files:
        is_unfinished = file.name.endswith(UNFINISHED) and named(file.name.rsplit(".", 2)[0]) is not None
        if is_unfinished and now_s - file.modified_s > ABANDONED_S:
            location.delete(file.name)
