"""What operators and the upkeep do in the load of tenants: they save and restore a tenant, and clean up."""

import asyncio
import re
from collections.abc import Sequence
from typing import Final

from zkv.backup.format import ArchivedRow, Content, Rows
from zkv.backup.tenant_saving import save_tenant
from zkv.client.aio import AsyncClient
from zkv.client.documents.aio import run
from zkv.client.documents.blocking import new_store
from zkv.client.queues.blocking import surroundings
from zkv.core.apps.tasks.tenant_jobs import owner_of
from zkv.core.apps.tenants.tenant import Tenant
from zkv.core.formats import apps, tenants, upkeep
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.operations.collection_restores import SavedCatalogue
from zkv.documents.store.operations.tenant_restores import Loading, TenantRestore
from zkv.errors import NotPossible, SnapshotGone, ZkvError
from zkv.lab.loads.driver import Unanswered
from zkv.lab.loads.load import WrongReply, persist
from zkv.lab.loads.tenants.billing import Records
from zkv.lab.loads.tenants.model import HOLDS_JOBS, YES, Copied, Dropped, Wrote
from zkv.net import machine

_SILENT_SHARE: Final = 0.3  # of the restores; they lose their lease before the switch
_PAUSES_S: Final = (0, 0.2, 0.5)  # between a backup and its restore
_DATA_PREFIX: Final = re.compile(tenants.PREFIX_PATTERN)


class Operator:
    """Works on the tenants of `app` beside the callers."""

    def __init__(self, client: AsyncClient, app: str, records: Records) -> None:
        self._client = client
        self._app = app
        self._records = records
        self._store = new_store()
        self._upkeep = self._store.upkeep(app)
        self._loadings: list[Loading] = []

    async def _run[T](self, steps: Steps[T]) -> T:
        return await run(self._client.ask, steps)

    async def clean_up(self) -> None:
        """Run one round of the upkeep of a worker."""
        await self._run(self._upkeep.round())

    async def end_leases(self) -> None:
        """Release the leases of all restores, and clean up. That must not harm a restored tenant."""
        for loading in self._loadings:
            await self._run(loading.lease.release())
        await self.clean_up()

    async def copy(self, source: str, target: str) -> str:
        """Save a tenant, and soon restore it under this name. Return what has happened. Raises NoSuchTenant."""
        rng, backup = self._records.rng, f"backup {self._records.unique()}"
        try:
            rows = await self._save(source, backup)
        except SnapshotGone as error:  # a node has restarted
            raise Unanswered(str(error), "none") from error
        await asyncio.sleep(rng.choice(_PAUSES_S))
        catalogue = SavedCatalogue(int(machine.wall_s()))
        catalogue.add([(row.key, row.value) for row in rows])
        loading = self._store.loading(self._app, surroundings())
        self._loadings.append(loading)
        restore = TenantRestore(loading, catalogue.find_tenant(self._app, source), target)
        is_silent, holds_jobs = rng.random() < _SILENT_SHARE, source != target and rng.random() < 0.7
        try:
            await self._write(restore, rows)
            if is_silent and await self._lose_lease(loading):
                return "killed restores"
            with self._records.history.call() as call:
                call.add(Dropped(target), Copied(backup, target), Dropped(backup))
                call.statements += [Wrote(target, HOLDS_JOBS, YES)] if holds_jobs else []
                await self._run(restore.finish(replaces=True, holds_jobs=holds_jobs))
        except ZkvError as error:
            await persist(lambda: self._run(restore.abandon()))
            if is_silent and isinstance(error, NotPossible):
                return "refused late restores"
            raise
        return "restores in place" if source == target else "restores under another name"

    async def _save(self, name: str, backup: str) -> list[ArchivedRow]:
        pieces: list[Content] = []
        with self._records.history.call() as call:
            call.use(name)
            await self._run(save_tenant(Tenant(self._app, name), pieces.append))
            call.add(Copied(name, backup))
        rows = [row for piece in pieces if isinstance(piece, Rows) for row in piece.rows]
        if len({tenant_id for row in rows if (tenant_id := _owner(row.key))}) > 1:
            raise WrongReply(f"the backup of the tenant {name} has rows of several tenants")
        return rows

    async def _write(self, restore: TenantRestore, rows: Sequence[ArchivedRow]) -> None:
        await self._run(restore.begin())
        if moved := {key: row.value for row in rows if (key := restore.new_key(row.key)) is not None}:
            await self._client.mput(moved, table=apps.TABLE)
        await self._run(restore.write_jobs([(row.key, row.value, row.ttl_ms) for row in rows if owner_of(row.key)]))

    async def _lose_lease(self, loading: Loading) -> bool:
        """End the lease as its TTL would. Return True if the restore dies; otherwise it races with the clean-up."""
        await self._run(loading.lease.release())
        if self._records.rng.random() < 0.5:
            return True
        await self.clean_up()
        return False

    async def require_no_remains(self) -> None:
        """Clean up. Raises Unanswered if a row of the app names a tenant that no tenant row has."""
        await self.clean_up()
        prefixes = [apps.app_prefix(partition) for partition in apps.partitions(self._app)]
        rows = {key: value async for key, value in self._client.scan(table=apps.TABLE)}
        living = {tenants.decode_record(value).id for key, value in rows.items() if tenants.is_row_key(key)}
        own = [key for key in rows if any(prefix in key for prefix in prefixes)]
        if left := [key for key in own if (owner := _owner(key)) and owner not in living]:
            raise Unanswered(f"the clean-up has left rows of dropped tenants: {left}")


def _owner(key: bytes) -> str:
    """The id of the tenant whose data, job, due work or garbage this row is, or "" for any other row."""
    partition = apps.partition_of(key)
    if partition and key.startswith((upkeep.prefix(partition, upkeep.WORK), upkeep.prefix(partition, upkeep.EXPIRY))):
        return tenants.id_in(upkeep.subject_of(partition, key))
    found = _DATA_PREFIX.search(key)
    return tenants.id_in(found[0]) if found else owner_of(key)
