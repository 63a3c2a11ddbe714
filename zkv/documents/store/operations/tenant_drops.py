"""Drops a tenant by one commit (rule 105), and deletes its rows afterwards.

Each read or write in a tenant requires its tenant row or an index row, and the commit deletes all of these. It leaves a
garbage mark, which stays until the other rows are deleted. So any worker or gateway can finish that.
"""

from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Final

from zkv.core.apps.tasks.tenant_jobs import delete_jobs
from zkv.core.apps.tenants.tenant import Tenant
from zkv.core.client.range_delete import RangeDelete, delete_versions
from zkv.core.client.request import SCAN, KeyRequest
from zkv.core.client.scan import Scan
from zkv.core.client.steps import Pause
from zkv.core.formats import apps, tenants, upkeep
from zkv.core.formats.tenant_spellings import shown
from zkv.core.shard.atomic_batch import AtomicOperation, CheckRange
from zkv.core.shard.commands import Delete, Put, PutIf
from zkv.core.shard.key_layout import Row
from zkv.core.shardmap.partitioner import after_prefix
from zkv.documents.store.catalogue.catalogue import loss_of_name, read_rows, rows_with_prefix
from zkv.documents.store.catalogue.garbage import ALL_REQUESTS, delete_rows
from zkv.documents.store.catalogue.retries_after_many_drops import outdate_forgotten
from zkv.documents.store.catalogue.state import attempts
from zkv.documents.store.changes.collection_event_notes import collection_notes, drop_note
from zkv.documents.store.layout import limits, requests
from zkv.documents.store.layout.collection import Collection, Namespace, decode_name_row, index_row_keys
from zkv.documents.store.layout.keys import (
    CATALOGUE_DROPPED,
    CATALOGUE_FAILURES,
    CATALOGUE_GARBAGE,
    TABLE,
    former_key,
    name_key,
)
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.reading.intercepted_requests import with_answers
from zkv.errors import TooLarge, ZkvError

_LOCKED_S: Final = 0.01


class _Unmarked(Exception):
    """The garbage mark has changed or is gone."""


def drop(tenant: Tenant) -> Steps[bool]:
    """Drop the tenant that has this name now, and delete its rows with up to TENANT_DROP_REQUESTS requests.

    Returns False if there is none, or if another client is first. An error in the deletion is ignored, because the drop
    has taken effect.
    """
    tenant_id = yield from remove(tenant)
    if tenant_id:
        with suppress(ZkvError):
            yield from delete_remains(tenant.partition, tenant_id, limits.TENANT_DROP_REQUESTS)
    return bool(tenant_id)


def remove(tenant: Tenant) -> Steps[str]:
    """Commit the drop, and return the id for `delete_remains`, or "" if nothing was dropped. Raises TooLarge.

    A successor of the tenant is spared. A restored tenant is none, and has kept the time of its creation.
    """
    first: tenants.Record | None = None
    for _ in attempts():
        row = (yield from read_rows([tenant.key]))[tenant.key]
        if row is None:
            return ""
        record = tenants.decode_record(row.value)
        first, tenant_id = first or record, record.id
        if record.created_ms != first.created_ms or not tenant.admits(tenant_id):
            return ""
        operations = [*(yield from removal(tenant, tenant_id)), Delete(tenant.key, row.version)]
        try:
            outcome = yield from requests.written(operations, in_parts=True)
        except TooLarge as error:
            what = f"the tenant {tenant.name!r} has too many collections for one commit: {error.what}"
            advice = f"first drop some collections of the database {shown(tenant.database)}"
            raise TooLarge(what, advice=advice, effect="none") from error
        if outcome.failed is None:
            break
        if outcome.failed == requests.LOCKED:
            yield Pause(_LOCKED_S)
    return tenant_id


def removal(tenant: Tenant, tenant_id: str) -> Steps[list[AtomicOperation]]:
    """Build the operations that remove the collections of a tenant, and mark its rows as garbage.

    The same commit must delete or replace the tenant row, on condition of the version that had this id before the call.
    It fails if a collection is created, renamed or dropped meanwhile. A change of indexes does not matter. The
    operations must come first in a commit of several parts, because they check a range.
    """
    prefix = name_key(tenant.database, "")
    rows = yield from rows_with_prefix(prefix)
    newest = max([version for _, version, _ in rows], default=0)
    operations: list[AtomicOperation] = [CheckRange(prefix, after_prefix(prefix), len(rows), newest)]
    operations += [Delete(key, version) for key, version, _ in rows]
    named = [
        decode_name_row(Namespace(tenant.database, key.removeprefix(prefix).decode()), value, version)
        for key, version, value in rows
    ]
    for collection in (yield from _with_former(named)):
        yield from outdate_forgotten(collection)
        operations.append(collection_notes(collection, [drop_note(None)], 0))  # it keeps the name for change streams
        operations += [*map(Delete, index_row_keys(collection.roots)), *loss_of_name(collection)]
    return [*operations, Put(upkeep.garbage_key(tenant.partition, tenant_id), b"")]


def delete_remains(partition: str, tenant_id: str, requests_max: int = ALL_REQUESTS) -> Steps[None]:
    """Delete the rows of a tenant that has a garbage mark, and then the mark, unless a restore still writes them.

    This ends early if the collections and results need more than `requests_max` scans and deletes. The rows of sessions
    are left to their TTL, so that a repeated write finds its outcome and does not run again.
    """
    key, prefix = upkeep.garbage_key(partition, tenant_id), tenants.data_prefix(partition, tenant_id)
    mark = yield from _unleased_mark(partition, key)
    if mark is None:
        return

    def is_marked() -> Steps[bool]:  # after a restore of the whole table, the id can be in use again
        return (yield from read_rows([key]))[key] == mark

    def send_if_marked(request: Any) -> Steps[Any]:
        if not (isinstance(request, KeyRequest) and request.kind == SCAN) and not (yield from is_marked()):
            raise _Unmarked
        return (yield request)

    _, is_done = yield from delete_rows(prefix, is_marked, requests_max)
    if is_done:
        with suppress(_Unmarked):
            yield from with_answers(_delete_elsewhere(partition, tenant_id), send_if_marked)
            yield requests.write([Delete(key, mark.version)])


def _unleased_mark(partition: str, key: bytes) -> Steps[Row | None]:
    """Read a garbage mark. One whose lease has expired is rewritten first, so that its restore can no longer commit."""
    mark = (yield from read_rows([key]))[key]
    if mark is not None and mark.value:
        lease = upkeep.lease_key(apps.app_in(partition), mark.value)
        if (yield from read_rows([lease]))[lease] is None:
            yield requests.write([PutIf(key, b"", mark.version)])
            mark = (yield from read_rows([key]))[key]
    return None if mark is None or mark.value else mark


def _delete_elsewhere(partition: str, tenant_id: str) -> Steps[None]:
    """Delete the rows of a tenant that are not below its prefix."""
    prefix = tenants.data_prefix(partition, tenant_id)
    yield from delete_jobs(partition, tenant_id)
    for kind in (CATALOGUE_DROPPED, CATALOGUE_FAILURES, CATALOGUE_GARBAGE):
        yield from RangeDelete(TABLE, start=None, end=None, prefix=kind + prefix).run()
    yield from RangeDelete(TABLE, start=None, end=None, prefix=upkeep.library_key(prefix)).run()
    mark = upkeep.work_key(prefix)
    yield from RangeDelete(TABLE, start=mark + b"\0", end=after_prefix(mark), prefix=None).run()
    records = Scan(TABLE, prefix=upkeep.prefix(partition, upkeep.EXPIRY))
    while (request := records.next_request()) is not None:
        page = yield request
        records.add_page(page)
        if own := [row for row in page.rows if upkeep.subject_of(partition, row[0]).startswith(prefix)]:
            yield delete_versions(TABLE, own)


def _with_former(collections: Sequence[Collection]) -> Steps[list[Collection]]:
    keys = [former_key(*one.namespace) for one in collections]
    rows = yield from requests.read_many_rows(keys, limits.READ_ROWS)
    return [one._replace(former=(rows[key] or (0, None))[1]) for one, key in zip(collections, keys, strict=True)]
