"""Finishes a restore of the whole table `documents`: writes its catalogue after all other rows.

So a restored collection appears with all its documents and index entries. Clients can have created a collection with
the same name meanwhile. That collection is dropped, because they would go on writing to it if only its name were
overwritten. Likewise, one commit gives a tenant its row and the names of its collections, and drops a newer namesake.
"""

from collections.abc import Callable, Iterable
from typing import Final, NamedTuple

from zkv.core.apps.tasks.tenant_jobs import wake_workers
from zkv.core.apps.tenants.tenant import Tenant
from zkv.core.formats import apps, tenants
from zkv.core.formats.documents import RESTORE_MARK
from zkv.core.shard.atomic_batch import PutWithTtl
from zkv.core.shard.commands import Delete, Put, PutIf
from zkv.documents.environment import Environment
from zkv.documents.errors import DocumentError
from zkv.documents.store.catalogue.access_rights import ALL_RIGHTS
from zkv.documents.store.catalogue.catalogue import Catalogue, read_rows
from zkv.documents.store.catalogue.state import attempts
from zkv.documents.store.changes.feed import RESTORED
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.keys import (
    CATALOGUE_CHECKPOINTS,
    CATALOGUE_NAMES,
    CATALOGUE_NOTES,
    CATALOGUE_SUCCESSION,
    COPIES,
    DOCUMENT,
    HAS_ROOT,
    NOTES,
    SLASH,
    TABLE,
    is_in_bucket,
    key_group_of,
    kind_of,
    name_in_key,
)
from zkv.documents.store.layout.parallel import OF_MALFORMED_ROWS
from zkv.documents.store.layout.piece_headers import is_header
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.operations.tenant_restores import switch
from zkv.documents.store.views.definitions import drop_name

_CATALOGUE: Final = key_group_of(CATALOGUE_NAMES) + SLASH
_OF_STREAMS: Final = (CATALOGUE_NOTES, CATALOGUE_CHECKPOINTS, CATALOGUE_SUCCESSION)
_ROWS_AT_A_TIME: Final = 100


class SavedRow(NamedTuple):
    """A row of a backup. A `ttl_ms` of 0 means that the row does not expire."""

    key: bytes
    value: bytes
    ttl_ms: int = 0


def is_restored_last(table: str, key: bytes) -> bool:
    """Whether a restore must hold this row back and pass it to `restore_catalogue`."""
    if table != TABLE:
        return False
    return key.startswith(_CATALOGUE) or _kind(key) in (COPIES, HAS_ROOT, NOTES) or tenants.in_catalogue(key) != b""


def follows_pieces(table: str, key: bytes, value: bytes) -> bool:
    """Whether this is the row of a large document, which a restore must write after its pieces.

    A change stream that reads the row needs the pieces to be there.
    """
    return table == TABLE and is_header(value) and _kind(key) == DOCUMENT


def rows_to_restore(rows: Iterable[SavedRow]) -> list[SavedRow]:
    """Return the rows that a restore has held back as they must be stored, with the names of the collections last.

    Rows that concern only the changefeed of the old cluster are left out.
    """
    return [
        row._replace(value=RESTORED) if _kind(row.key) == HAS_ROOT else row
        for row in sorted(rows, key=lambda row: row.key.startswith(CATALOGUE_NAMES))
        if _kind(row.key) not in (COPIES, NOTES) and not row.key.startswith((*_OF_STREAMS, RESTORE_MARK))
    ]


def restore_catalogue(rows: Iterable[SavedRow], environment: Callable[[], Environment]) -> Steps[None]:
    """Write the rows that a restore has held back. Whatever already has a saved name is dropped."""
    catalogue = Catalogue(environment, ALL_RIGHTS)
    partitions: dict[bytes, list[SavedRow]] = {}
    for row in rows_to_restore(rows):
        if tenants.in_catalogue(row.key):
            partitions.setdefault(key_group_of(row.key), []).append(row)
        elif row.key.startswith(CATALOGUE_NAMES):
            while not (yield from catalogue.write([PutIf(row.key, row.value, 0)])):
                yield from _free_name(catalogue, row.key)
        else:
            yield from catalogue.write([_put(row)])
    for some in partitions.values():
        yield from _restore_partition(catalogue, some)


def _put(row: SavedRow) -> Put | PutWithTtl:
    return PutWithTtl(*row) if row.ttl_ms else Put(row.key, row.value)


def _restore_partition(catalogue: Catalogue, rows: list[SavedRow]) -> Steps[None]:
    """Write the tenants, and then the other rows: a worker deletes an expiry record whose collection has no name."""
    names: dict[bytes, dict[bytes, bytes]] = {}  # by database
    others = []
    for row in rows:
        if name := name_in_key(row.key):
            names.setdefault(name.partition(b"\0")[0], {})[row.key] = row.value
        elif not tenants.is_row_key(row.key):
            others.append(_put(row))
    for key, value, _ in [row for row in rows if tenants.is_row_key(row.key)]:
        tenant = Tenant(*tenants.named_by(key))
        yield from _restore_tenant(tenant, tenants.decode_record(value), names.get(tenant.database.encode(), {}))
    for start in range(0, len(others), _ROWS_AT_A_TIME):
        yield from catalogue.write(others[start : start + _ROWS_AT_A_TIME])
    if partition := apps.partition_of(rows[0].key):
        yield from wake_workers(partition)


def _restore_tenant(tenant: Tenant, record: tenants.Record, names: dict[bytes, bytes]) -> Steps[None]:
    for _ in attempts():
        present = (yield from read_rows([tenant.key]))[tenant.key]
        if present is not None and tenants.decode_record(present.value).id == record.id:
            return  # another restore was first, and its rows are the same ones
        if (yield from switch(tenant, present, record, names)):
            return


def _free_name(catalogue: Catalogue, key: bytes) -> Steps[None]:
    try:
        yield from drop_name(catalogue, Namespace(*key.removeprefix(CATALOGUE_NAMES).decode().split("\0")))
    except (DocumentError, *OF_MALFORMED_ROWS):  # no client can use it, and it must not stop the restore
        yield from catalogue.write([Delete(key)])


def databases_in(rows: Iterable[SavedRow]) -> set[str]:
    """The databases that have a name among the rows that a restore has held back. Those of tenants count as the app."""
    names = [name for row in rows if (name := name_in_key(row.key))]
    return {tenants.app_of_database(name.partition(b"\0")[0].decode()) for name in names}


def _kind(key: bytes) -> bytes:
    """The kind of a row of a collection; b"" for all other rows."""
    return kind_of(key) if is_in_bucket(key) else b""
