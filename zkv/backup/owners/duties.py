"""What a job does before and after it saves to a location, and a restore before and after it reads from one."""

import errno
import random
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final

from zkv.backup.archives import Archive
from zkv.backup.locations import Location
from zkv.backup.names import ABANDONED_S, backup_name, log_prefix, parts_prefix
from zkv.backup.owners.claims import Claim, successor_of
from zkv.backup.owners.inventory import Inventory, is_known
from zkv.backup.owners.marks import Label, Mark, file_of, labels_in, write_mark
from zkv.backup.owners.samples import Sample, looks_rebuilt, looks_restored, sample_of
from zkv.backup.points.timeline import shown_time
from zkv.errors import InvalidRequest

Note = Callable[[str], None]  # gets a line for the user
_CLUSTERS_AFTER_ONE_LOSS: Final = 2
_HOW_TO_ADOPT: Final = "restore from it, run the job once with --adopt, or use another location"


def reserve_name(location: Location, cluster: str, tables: Sequence[str]) -> int:
    """Label the name of a new backup, and return the time in that name.

    If another cluster has labelled the same name, this waits for a later one, so that no backup is replaced.
    """
    while True:
        created_s = int(time.time())
        label = Label(backup_name(created_s, tables), cluster)
        try:
            write_mark(location, label)
            labels = labels_in(location.store.children("")[0])
        except OSError as error:
            if error.errno == errno.ETIMEDOUT:
                raise
            return created_s  # the job may have no other right than to write backups
        if all(one == label for one in labels if one.backup == label.backup):
            return created_s
        with suppress(OSError):
            location.delete(file_of(label))
        time.sleep(random.uniform(1, 2))


def adopt(location: Location, cluster: str, time_s: int) -> None:
    """Make a cluster the owner, beginning with its backup or point of this time. Raises OSError."""
    write_mark(location, Claim(time_s * 1_000 - 1, is_firm=True, cluster=cluster))


def after_backup(location: Location, label: Label, note: Note) -> None:
    """Update the marks after a backup, and warn if another cluster owns the location. A failure is only noted."""
    try:
        if label not in labels_in(location.store.children("")[0]):
            write_mark(location, label)
        found = Inventory(location)
        if label.cluster in found.last and found.owner() != label.cluster:
            what = f"{location.address()} belongs to {_described(found, found.owner())}"
            note(f"zkv: {what}, and not to this cluster, {label.cluster}; its backups stay: {_HOW_TO_ADOPT}")
        elif len(found.last) > _CLUSTERS_AFTER_ONE_LOSS:
            what = f"{location.address()} has {len(found.of_others(label.cluster))} backups of other clusters"
            note(f"zkv: {what}, which this job never deletes; delete their files when you no longer need them")
        _record_findings(location, found, label.cluster)
    except OSError as error:
        note(f"zkv: the owner of {location.address()} is not checked: {error}")
        return
    with suppress(OSError):  # the job may lack the right to delete
        for mark in _unused_marks(found):
            location.delete(file_of(mark))


def _record_findings(location: Location, found: Inventory, cluster: str) -> None:
    """Label the cluster's other backups, and keep it the owner even after its oldest backups are deleted."""
    for label in map(Label._make, found.clusters.items()):
        if label.cluster == cluster and label not in found.labels:
            write_mark(location, label)
    if len(found.last) > 1 and found.owner(0) == cluster and all(one.cluster != cluster for one in found.claims):
        write_mark(location, Claim(0, is_firm=True, cluster=cluster))


def _unused_marks(found: Inventory) -> list[Mark]:
    """Return the marks of backups that are gone or were never completed, and the claims of mere copies."""
    labels = [one for one, written_s in found.labels.items() if time.time() - written_s > ABANDONED_S]
    labels = [one for one in labels if {log_prefix(one.backup), parts_prefix(one.backup)}.isdisjoint(found.prefixes)]
    labels = [one for one in labels if one.backup not in found.clusters]
    used = {*found.clusters, *[one.backup for one in found.labels if one not in labels]}
    unused: list[Mark] = [*[one for one in found.promises if one.backup not in used], *labels]
    if found.last:
        owner_ms = found.last[found.owner()].until_ms
        promoted = successor_of(found.owner(), found.claims)  # it need not have saved yet
        claims = [one for one in found.claims if one.cluster not in found.last and one != promoted]
        unused += [one for one in claims if one.after_ms < owner_ms]
    return unused


def check_choice(location: Location, archive: Archive, name: str, time_ms: int | None, note: Note) -> None:
    """Raise InvalidRequest if a backup that was chosen only by its time hides those of the location's owner.

    `archive` is the backup `name`, or its point at `time_ms`. If the choice stands although other clusters have saved
    before, `note` gets a line about them.
    """
    found = Inventory(location)
    chosen = next((one for one in found.backups if one.name == name), None)
    if chosen is None:
        raise FileNotFoundError(errno.ENOENT, "the backup was deleted meanwhile", archive.name)
    cluster, time_ms = found.clusters[name], chosen.created_s * 1_000 if time_ms is None else time_ms
    earlier = {found.clusters[one.name] for one in found.backups if not one.series and one.created_s * 1_000 <= time_ms}
    others = [one for one in found.last if one in earlier and one != cluster]
    if not others:
        return
    described = "; ".join([_described(found, one) for one in others])
    what = f"{archive.name} is of cluster {cluster}, but the location also has backups of {described}"
    if found.owner(time_ms) != cluster:
        sample = sample_of(*archive.read())
        if any(_hides(found, cluster, sample, one) for one in others):
            choice = others[0] if len(others) == 1 else "ID; `zkv backups list` shows the times and sizes"
            raise InvalidRequest(what, advice=f"choose one, as by --cluster {choice}")
    note(f"zkv: {what}; --cluster chooses another one")


def _hides(found: Inventory, cluster: str, sample: Sample, other: str) -> bool:
    """Return whether the sampled backup of `cluster` must not pass for the successor of the backups of `other`."""
    older = found.sample(found.last[other])
    if not (is_known(cluster) and is_known(other)):  # they can be the same cluster
        return not sample.rows if older is None else looks_rebuilt(older, sample)
    first_s = min([one.created_s for one in found.backups if found.clusters[one.name] == cluster])
    has_ended = found.last[other].until_ms // 1_000 <= first_s
    return not (has_ended and older is not None and looks_restored(older, sample))


def after_restore(location: Location, cluster: str, note: Note) -> None:
    """Claim a location for the cluster into which a backup of all its tables is restored. A failure is only noted."""
    try:
        found = Inventory(location)
        if found.owner() != cluster and not _is_copy(found, cluster):
            write_mark(location, Claim(found.until_ms, is_firm=False, cluster=cluster))
    except OSError as error:
        what = f"{location.address()} is not adopted: {error.strerror or error}"
        note(f"zkv: {what}; if this cluster is to save there, run its job once with --adopt")


def _is_copy(found: Inventory, cluster: str) -> bool:
    """Return whether a cluster has used a claim, and the owner has gone on without a restore from the location."""
    owner, saved_ms = found.owner(), found.last[cluster].until_ms if cluster in found.last else 0
    has_used_claim = any(one.cluster == cluster and 0 < one.after_ms < saved_ms for one in found.claims)
    is_restored = any(one.cluster == owner and not one.is_firm and one.after_ms >= saved_ms for one in found.claims)
    return has_used_claim and not is_restored


def _described(found: Inventory, cluster: str) -> str:
    return f"cluster {cluster} (last saved at {shown_time(found.last[cluster].until_ms)})"
