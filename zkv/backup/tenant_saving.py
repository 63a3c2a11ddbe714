"""Reads one tenant as of one moment, for `zkv backup --tenant`. The caller provides the time and the file.

The snapshot has only the shards of the tenant's partition. The rows keep their keys, so a restore treats such a backup
as any other that has the tenant. It lacks what such a restore does not use: cached results, history and garbage.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Final

from zkv.backup.format import ArchivedRow, ArchivedTable, Content, Rows, TenantHeader
from zkv.backup.saving import read_parts
from zkv.core.apps.memoize.sources import read_rows
from zkv.core.apps.tasks import tenant_jobs
from zkv.core.apps.tenants.tenant import Tenant
from zkv.core.client.read_views.ranges import Pages, Snapshot, StoredRow, first_bytes, take_snapshot
from zkv.core.client.steps import Steps, result_of
from zkv.core.client.transactions.reads import ReadValue
from zkv.core.formats import apps, tasks
from zkv.core.formats.queues import DELIMITER
from zkv.core.shard.key_layout import unpack_row_with_ttl
from zkv.core.shard.large_values.messages import LargeValue
from zkv.core.shardmap.messages import Partitioner
from zkv.documents.store.catalogue.catalogue import name_in
from zkv.documents.store.catalogue.name_rules import is_temporary
from zkv.documents.store.layout.collection import decode_name_row
from zkv.documents.store.layout.keys import name_in_key, name_key
from zkv.documents.store.operations.collection_restores import is_history
from zkv.errors import NoSuchTable

Write = Callable[[Content], object]
_NO_TASK: Final = "saved"  # its row shows that the backup has all rows of the last ticks, even if there is none


def header_for(tenant: Tenant, created_s: int, finished: int) -> TenantHeader:
    """Build the header of a tenant's backup. No version matters, because a restore gives all rows new keys."""
    table = ArchivedTable(apps.TABLE, Partitioner.RANGE, 0, DELIMITER, 0, ())
    return TenantHeader(created_s, 0, (table,), app=tenant.app, tenant=tenant.name, finished=finished)


def save_tenant(tenant: Tenant, write: Write) -> Steps[None]:
    """Pass the tenant's rows to `write`, as pieces of the table of `header_for`. Raises NoSuchTenant."""
    try:
        snapshot = yield from take_snapshot(apps.TABLE, apps.app_prefix(tenant.partition), wants_spares=True)
    except NoSuchTable:
        raise tenant.missing() from None
    yield from _save(snapshot, tenant, write)
    yield from snapshot.close()


def _save(snapshot: Snapshot, tenant: Tenant, write: Write) -> Steps[None]:
    row = (yield from snapshot.read([tenant.key])).get(tenant.key)
    if row is None:
        raise tenant.missing()
    found = tenant.found_in(ReadValue(first_bytes(row[1]), row[0]))
    yield from _write([(tenant.key, *row)], write)
    jobs = snapshot.pages(apps.queues_prefix(tenant.partition))  # first, because their TTLs run on
    while page := (yield from jobs.next()):
        own = [row for row in page if tenant_jobs.owner_of(row[0]) == found.record.id]
        yield from _write(own, write, (yield from _ttls_ms([key for key, _, _ in own if tenant_jobs.has_ttl(key)])))
    for key, version, value in (yield from snapshot.pages(name_key(tenant.database, "")).all()):
        collection = decode_name_row(name_in(name_in_key(key)), value, version)
        if not is_temporary(collection.namespace):
            yield from _write([(key, version, value)], write)
            yield from _copy(snapshot.pages(collection.id), lambda key: not is_history(key), write)
    write(Rows(0, (ArchivedRow(tasks.last_tick_key(tenant.partition, _NO_TASK), b"", 0, 0),)))
    yield from _copy(snapshot.pages(apps.app_prefix(tenant.partition) + apps.LAST_TICK), lambda _: True, write)


def _copy(pages: Pages, is_wanted: Callable[[bytes], bool], write: Write) -> Steps[None]:
    while page := (yield from pages.next()):
        yield from _write([row for row in page if is_wanted(row[0])], write)


def _ttls_ms(keys: list[bytes]) -> Steps[dict[bytes, int]]:
    """Read the present TTLs, because a range of a snapshot has none. A row that has ended since then gets the least."""
    stored = (yield from result_of(read_rows(apps.TABLE, tuple(keys)))) if keys else {}
    return {key: 1 if row is None else unpack_row_with_ttl(row)[1] or 1 for key, row in stored.items()}


def _write(rows: Sequence[StoredRow], write: Write, ttls_ms: Mapping[bytes, int] = {}) -> Steps[None]:
    if small := [(key, value, version, ttls_ms.get(key, 0)) for key, version, value in rows if type(value) is bytes]:
        write(Rows(0, tuple([ArchivedRow(*row) for row in small])))
    for key, version, value in rows:
        if isinstance(value, LargeValue):
            yield from read_parts(0, apps.TABLE, ArchivedRow(key, b"", version, ttls_ms.get(key, 0)), value, write)
