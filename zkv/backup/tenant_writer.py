"""Restores tenants, for `zkv restore --tenant` and as parts of `--app`."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from typing import NamedTuple

import zkv
from zkv.backup.format import Content, LargePart, rows_in, with_keys
from zkv.client.documents import blocking as documents
from zkv.client.queues.blocking import surroundings
from zkv.core.apps.tasks import tenant_jobs
from zkv.core.apps.tenants import directory
from zkv.core.apps.tenants.tenant import Tenant
from zkv.core.formats import apps, tenants
from zkv.documents.store.layout.requests import Steps, if_table
from zkv.documents.store.operations.collection_restores import SavedTenant
from zkv.documents.store.operations.tenant_restores import TenantRestore, exists_already
from zkv.errors import ZkvError


class ChosenTenant(NamedTuple):
    """A tenant of a backup, which will be the tenant `name` of `app`.

    One that `is_with_app` keeps its cached results, because the shared collections from which they can be computed are
    restored too. `holds_jobs` is as for `TenantRestore.finish`.
    """

    saved: SavedTenant
    app: str
    name: str
    is_with_app: bool
    holds_jobs: bool | None


class TenantWriter:
    """Restores tenants under new IDs, and shows each at the end.

    Inside the block of `loading`, the caller passes each piece of the table `documents` to `write_jobs`, writes its
    rows from `moved`, and then calls `finish`. `held` has the restored tenants whose jobs wait for a release.
    """

    def __init__(self, client: zkv.Client, chosen: Sequence[ChosenTenant]) -> None:
        self.held: list[Tenant] = []
        self.job_rows = 0
        self._client = client
        store = documents.new_store()
        self._loadings = {app: store.loading(app, surroundings()) for app in {one.app for one in chosen}}
        self._left = {
            one.saved.prefix: (one, TenantRestore(self._loadings[one.app], one.saved, one.name)) for one in chosen
        }
        self._parts: list[bytes] = []  # of a large value of a job

    def present(self, *, replace: bool) -> list[str]:
        """Name the single tenants that the cluster has already. Without `replace`, they raise TableExists."""
        targets = [restore.target for one, restore in self._left.values() if not one.is_with_app]
        found = [one for one in targets if self._run(if_table(partial(directory.exists, one), False))]
        if found and not replace:
            raise exists_already(found[0].app, found[0].name)
        return [f"the tenant {one.name!r} of app {one.app}" for one in found]

    @contextmanager
    def loading(self) -> Iterator[None]:
        """Reserve the new IDs for the block. At its end, give up those that `finish` has not shown."""
        try:
            for _, restore in self._left.values():
                self._run(restore.begin())
            yield
        finally:
            with suppress(ZkvError):  # when the lease has expired, a worker or a gateway does it
                for _, restore in self._left.values():
                    self._run(restore.abandon())
                for loading in self._loadings.values():
                    self._run(loading.lease.release())

    def renew(self) -> None:
        """Renew the leases that are due. The restore calls this regularly."""
        for loading in [one for one in self._loadings.values() if one.lease.is_due]:
            self._run(loading.lease.renew())

    def moved(self, piece: Content) -> Content:
        """Return the rows of the tenants' collections and results in a piece, with their new keys."""
        return with_keys(piece, self._new_key)

    def _new_key(self, key: bytes) -> bytes | None:
        found = self._left.get(tenants.data_prefix_of(key))
        return None if found is None else found[1].new_key(key, with_results=found[0].is_with_app)

    def write_jobs(self, piece: Content, aged: Callable[[Content], Content]) -> None:
        """Count the rows of the tenants' jobs in a piece in `job_rows`, and write what `aged` leaves of them."""
        piece = with_keys(piece, lambda key: key if self._prefix_of_job(key) in self._left else None)
        self.job_rows += rows_in(piece)
        piece = aged(piece)
        by_tenant: dict[bytes, list[tuple[bytes, bytes, int]]] = {}
        for row in [piece.row] if isinstance(piece, LargePart) else piece.rows:
            if (value := self._whole(piece, row.value)) is not None:
                by_tenant.setdefault(self._prefix_of_job(row.key), []).append((row.key, value, row.ttl_ms))
        for prefix, rows in by_tenant.items():
            self._run(self._left[prefix][1].write_jobs(rows))

    @staticmethod
    def _prefix_of_job(key: bytes) -> bytes:
        partition = apps.kind_of(key) == apps.QUEUE and apps.partition_of(key)
        return tenants.data_prefix(partition, tenant_jobs.owner_of(key)) if partition else b""

    def _whole(self, piece: Content, value: bytes) -> bytes | None:
        """Return the value of a row, or None if further parts of it follow."""
        if not isinstance(piece, LargePart):
            return value
        self._parts = [*self._parts, value] if piece.start else [value]
        return b"".join(self._parts) if piece.is_last else None

    def finish(self, *, replace: bool) -> None:
        """Show the tenants, each by one commit. Raises ZkvError."""
        for prefix, (one, restore) in list(self._left.items()):
            self.renew()
            if self._run(restore.finish(replaces=replace, holds_jobs=one.holds_jobs)):
                self.held.append(restore.target)
            del self._left[prefix]

    def _run[T](self, steps: Steps[T]) -> T:
        return documents.run(self._client.ask, steps)
