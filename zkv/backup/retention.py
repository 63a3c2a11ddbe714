"""Deletes the old backups of a location.

A series is the set of backups that have the same selection of tables. Nothing of a series is deleted unless a newer
backup of it has just been read completely and found intact.
"""

from collections.abc import Callable, Container, Sequence
from typing import Final, NamedTuple

from zkv.backup.archives import stored_archive, unless_deleted
from zkv.backup.interruptions import check_interruption
from zkv.backup.locations import Location
from zkv.backup.names import Backup, backup_of_log, backups_in, named
from zkv.errors import InvalidRequest
from zkv.storage.whole_files import UNFINISHED

# An unfinished file without a write for so long has no writer. If the writer of a deleted file was only slow, it fails,
# and reports no backup.
_ABANDONED_S: Final = 86_400


class Policy(NamedTuple):
    """Which backups retention keeps.

    A backup stays if it is among the `keep` newest of its series. It also stays if it, or a point in its log, is at
    most `keep_for_s` seconds old. Three more backups stay in any case: the newest, the newest with a log, and the last
    with a log that began before the period of `keep_for_s`.
    """

    keep: int | None = None
    keep_for_s: float | None = None


class Pruned(NamedTuple):
    """The result of `prune`.

    `deleted` has the names of the deleted backups. `refused` maps the name of each backup that failed its check to the
    reason. Those backups are not deleted.
    """

    deleted: list[str]
    refused: dict[str, str]


def expired(series: Sequence[Backup], policy: Policy, now_s: float, is_good: Callable[[Backup], bool]) -> list[Backup]:
    """Return the backups of one series that the policy allows to delete. `series` must have the oldest first.

    The policy counts from the newest backup that `is_good` accepts, so damaged backups cannot push out intact ones.
    """
    if not _beyond(series, policy, now_s):
        return []  # without reading any
    for count in range(len(series), 0, -1):
        if is_good(series[count - 1]):
            return _beyond(series[:count], policy, now_s)
    return []


def _beyond(series: Sequence[Backup], policy: Policy, now_s: float) -> list[Backup]:
    kept = {*series[-(policy.keep or 1) :], *[one for one in series if one.log][-1:]}
    if policy.keep_for_s is not None:
        since_s = now_s - policy.keep_for_s
        kept |= {one for one in series if max(one.created_s, one.log_until_s) >= since_s}
        kept |= {*[one for one in series if one.log and one.created_s < since_s][-1:]}  # can have the point before
    return [one for one in series if one not in kept]


def prune(
    location: Location,
    policy: Policy,
    now_s: float,
    *,
    series: str | None = None,
    spared: Container[str] = (),
    dry_run: bool = False,
) -> Pruned:
    """Delete the backups that the policy does not keep, with their logs and with abandoned files. Raises OSError.

    If `series` is given, only that series is pruned. The backups named in `spared` stay in any case. With `dry_run`,
    nothing is deleted, and the result names what would be.
    """
    backups = backups_in(location)
    result = Pruned([], {})

    def is_good(backup: Backup) -> bool:
        try:
            with unless_deleted(location, backup.name), stored_archive(location, backup.name) as archive:
                for _ in archive.read()[1]:
                    check_interruption()
                return True
        except InvalidRequest as error:
            result.refused[backup.name] = error.what
        return False

    for chosen in sorted({one.series for one in backups}) if series is None else [series]:
        found = expired([one for one in backups if one.series == chosen], policy, now_s, is_good)
        result.deleted.extend([one.name for one in found if one.name not in spared])
    if not dry_run:
        for name in result.deleted:
            location.delete(name)  # before its log, so that no backup has a log with a gap
        _delete_leftovers(location, result.deleted, now_s)
    return result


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
        if is_unfinished and now_s - file.modified_s > _ABANDONED_S:
            location.delete(file.name)
