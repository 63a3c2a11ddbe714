"""Finds the cluster of each backup in a location, and the owner of that location."""

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import BinaryIO, Final

from zkv.backup.encryption import decrypting, is_encrypted
from zkv.backup.interruptions import check_interruption
from zkv.backup.locations import Location
from zkv.backup.names import Backup, backups_in
from zkv.backup.owners.claims import owner_at
from zkv.backup.owners.marks import claims_in, cluster_name, labels_in, promises_in
from zkv.backup.owners.samples import Sample, continues, sample_of
from zkv.backup.parts import read_backup
from zkv.backup.points.segment import read_segment
from zkv.backup.points.stored import timeline_of
from zkv.errors import InvalidRequest

_UNKNOWN: Final = "unknown-"
_UNREADABLE: Final = f"{_UNKNOWN}unreadable"
_SAME_SIZE: Final = 0.99  # two backups of the same rows differ a little in size


def is_known(cluster: str) -> bool:
    """Return whether this is the id of a cluster, and not a name that an Inventory has made up."""
    return not cluster.startswith(_UNKNOWN)


class Inventory:
    """The backups of a location with their clusters, as of one listing. It writes nothing, and raises OSError.

    `clusters` has the cluster of each backup by its name. A backup without a label or a log counts for the cluster
    whose backups continue its rows. If no such cluster is known, it gets a name that begins with "unknown-".
    `last` has the backup of all tables to which each cluster has written last.
    """

    def __init__(self, location: Location) -> None:
        self._location = location
        self.backups = backups_in(location)
        files, self.prefixes = location.store.children("")  # later, because a label precedes its backup
        self.labels, self.claims, self.promises = labels_in(files), claims_in(files), promises_in(files)
        counts = Counter([label.backup for label in self.labels])
        labelled = {label.backup: label.cluster for label in self.labels if counts[label.backup] == 1}
        self.clusters = {one.name: labelled.get(one.name) or self._cluster_of_log(one) for one in self.backups}
        self._damaged: set[str] = set()
        for series in sorted({one.series for one in self.backups if not self.clusters[one.name]}):
            self._infer([one for one in self.backups if one.series == series])
        self.last: dict[str, Backup] = {}
        for backup in [one for one in self.backups if not one.series]:
            cluster = self.clusters[backup.name]
            self.last[cluster] = max(backup, self.last.get(cluster, backup), key=lambda one: one.until_ms)
        self.until_ms = max([one.until_ms for one in self.last.values()], default=0)

    def owner(self, time_ms: int | None = None) -> str:
        """Return the cluster that owned the location at this time, or that owns it now."""
        last_ms = {cluster: backup.until_ms for cluster, backup in self.last.items()}
        return owner_at(self.until_ms if time_ms is None else time_ms, self.claims, last_ms)

    def of_others(self, cluster: str) -> set[str]:
        """Return the names of the backups that are not of this cluster."""
        return {name for name, one in self.clusters.items() if one != cluster}

    def ignored_by(self, cluster: str) -> set[str]:
        """Return `of_others`, and the missing backups of other clusters, whose logs can still be there."""
        own = {label.backup for label in self.labels if label.cluster == cluster}
        return self.of_others(cluster) | ({label.backup for label in self.labels} - own - self.clusters.keys())

    def deleted_before(self) -> set[str]:
        """Return the labelled names that precede their cluster's backups of all tables.

        Retention has deleted these backups. Their logs can still be there, while it runs or if it was killed.
        """
        oldest = {self.clusters[one.name]: one.name for one in reversed(self.backups) if not one.series}
        labels = [one for one in self.labels if one.backup not in self.clusters]
        return {one.backup for one in labels if one.backup < oldest.get(one.cluster, "")}

    def sample(self, backup: Backup) -> Sample | None:
        """Read the beginning of a backup. Returns None if it is damaged, has another key, or cannot be opened."""
        check_interruption()
        with suppress(InvalidRequest, OSError), self._reading(backup.name) as stream:
            try:
                return sample_of(*read_backup(stream, backup.name, self._reading))
            except InvalidRequest:
                self._damaged.add(backup.name)
        return None

    @contextmanager
    def _reading(self, name: str) -> Iterator[BinaryIO]:
        with self._location.store.open(name) as file:
            yield self._decrypted(file)

    def _decrypted(self, file: BinaryIO) -> BinaryIO:
        """Decrypt a file, unless it was saved before the job had a key."""
        return decrypting(file, self._location.keys if is_encrypted(file) else ())

    def _cluster_of_log(self, backup: Backup) -> str:
        for name in timeline_of(self._location, backup.name).points[:1] if backup.log else ():
            with suppress(InvalidRequest, OSError), self._reading(name.file) as file:
                return cluster_name(read_segment(file, name)[0].cluster)
        return ""

    def _infer(self, series: list[Backup]) -> None:
        """Give a cluster to each backup of a series that has none. A damaged one goes with the backup before it."""
        latest: dict[str, tuple[Backup, Sample]] = {}
        unlabelled = [place for place, one in enumerate(series) if not self.clusters[one.name]]
        compared: set[str] = set()  # the clusters with a backup after the last unlabelled one
        for place, backup in enumerate(series):
            if self.clusters[backup.name] in compared:
                continue
            if (sample := self.sample(backup)) is not None:
                self._join(backup, sample, latest)
            elif backup.name not in self._damaged and not self.clusters[backup.name]:
                self.clusters[backup.name] = _UNREADABLE
            if place > unlabelled[-1]:
                compared.add(self.clusters[backup.name])
        cluster = next(filter(None, [self.clusters[one.name] for one in series]), _UNREADABLE)
        for backup in series:
            cluster = self.clusters[backup.name] = self.clusters[backup.name] or cluster

    def _join(self, backup: Backup, sample: Sample, latest: dict[str, tuple[Backup, Sample]]) -> None:
        """Put a backup into one cluster with an earlier backup that it continues. `latest` has each cluster's last."""
        cluster = self.clusters[backup.name]
        continued = []
        for other, (older, its) in latest.items():
            if cluster and is_known(other):
                continue
            if not its.rows and (is_known(other) or older.log):
                continue  # each backup continues an empty one, so only a worthless one may be joined that way
            if cluster and _has_shrunk(older, its, backup, sample):
                continue  # a rebuilt cluster that has loaded the same initial data has the same rows and versions
            if continues(its, sample) and 2 * backup.size >= older.size:
                continued.append(other)
        if continued:
            other = max(continued, key=lambda one: latest[one][1].newest)
            cluster = cluster or other
            del latest[other]
            self.clusters.update({name: cluster for name, one in self.clusters.items() if one == other})
        self.clusters[backup.name] = cluster or f"{_UNKNOWN}{self.backups.index(backup) + 1}"
        latest[self.clusters[backup.name]] = backup, sample


def _has_shrunk(older: Backup, older_sample: Sample, newer: Backup, newer_sample: Sample) -> bool:
    if older_sample.is_whole and newer_sample.is_whole:
        return len(newer_sample.rows) < len(older_sample.rows)
    return newer.size < _SAME_SIZE * older.size
