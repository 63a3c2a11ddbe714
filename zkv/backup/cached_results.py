"""Deletes the cached results of an app that can have been computed from other documents than the restored ones.

A restore writes the saved results before it shows their collections, and afterwards deletes all other results. So it
undoes no invalidation. It deletes claims too, so that a computation which is still running stores nothing.
"""

from hashlib import blake2b
from typing import Final

import zkv
from zkv.backup.format import Content, Rows
from zkv.client.runners import run
from zkv.core.apps.memoize.deletion import drop_results, drop_results_of_app, drop_results_of_tenant
from zkv.core.apps.tenants import directory
from zkv.core.formats import apps, tenants, upkeep
from zkv.core.shard.large_values.messages import StoredValue
from zkv.errors import Conflict

_ATTEMPTS: Final = 3


class ResultDigests:
    """Adds a digest of each result that a restore writes to `digests`."""

    def __init__(self, digests: set[bytes]) -> None:
        self._digests = digests
        self._large = _hash(b"", b"")  # of the parts of a large value so far

    def add(self, piece: Content) -> None:
        """Note the results among these rows of the table `documents`."""
        if isinstance(piece, Rows):
            results = [row for row in piece.rows if apps.kind_of(row.key) == apps.RESULT]
            self._digests.update([_hash(row.key, row.value).digest() for row in results])
        elif apps.kind_of(piece.row.key) == apps.RESULT:
            if not piece.start:
                self._large = _hash(piece.row.key, b"")
            self._large.update(piece.row.value)
            if piece.is_last:
                self._digests.add(self._large.digest())


class RestoredResults:
    """Tells the results that a restore has written from the others, by their `ResultDigests`."""

    def __init__(self, client: zkv.Client, digests: set[bytes]) -> None:
        self._client = client
        self._digests = digests

    def delete_others(self, database: str) -> None:
        """Delete the results and claims of this database's app, except the restored ones. Raises ZkvError."""
        try:
            run(self._client.ask, drop_results(apps.TABLE, apps.results_prefix(database), self._is_other, _ATTEMPTS))
        except Conflict:  # the app stores new results faster than the restored ones can be read
            run(self._client.ask, drop_results_of_app(database))

    def delete_those_of_tenants(self, app: str) -> None:
        """Delete the results of the app's tenants, which can be computed from its shared collections too."""
        if self._client.get(upkeep.app_key(app), table=apps.TABLE) is None:
            return
        for tenant in run(self._client.ask, directory.listed(app)):
            prefix = tenants.data_prefix(tenants.partition_of(app, tenant.name), tenant.record.id)
            run(self._client.ask, drop_results_of_tenant(prefix))

    def _is_other(self, key: bytes, value: StoredValue) -> bool:
        if not self._digests:
            return True
        content = value if isinstance(value, bytes) else self._client.get(key, table=apps.TABLE)
        return content is None or _hash(key, content).digest() not in self._digests


def _hash(key: bytes, value: bytes) -> blake2b:
    return blake2b(key + value, digest_size=12)  # the key ends at its only "/"
