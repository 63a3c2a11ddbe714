"""Finishes a restore of the whole table `documents`: writes its catalogue after all other rows.

So a restored collection appears with all its documents and index entries. Clients can have created a collection with
the same name meanwhile. That collection is renamed, and dropped only if it is empty. One commit gives a tenant its row
and the names of its collections. A tenant cannot be renamed, so a newer namesake stays in place of the saved one.
"""

from collections.abc import Callable, Iterable
from typing import Final, NamedTuple

from zkv.core.apps.tasks.tenant_jobs import wake_workers
from zkv.core.apps.tenants.tenant import Tenant
from zkv.core.formats import apps, tenants, upkeep
from zkv.core.formats.documents import RESTORE_MARK
from zkv.core.shard.atomic_batch import PutWithTtl
from zkv.core.shard.commands import Delete, Put, PutIf
from zkv.core.shard.key_layout import Row
from zkv.documents.environment import Environment
from zkv.documents.errors import DocumentError
from zkv.documents.store.catalogue.access_rights import ALL_RIGHTS
from zkv.documents.store.catalogue.catalogue import Catalogue, random_bytes, read_rows
from zkv.documents.store.catalogue.state import ClientState, RecentRows, StoreState, attempts
from zkv.documents.store.catalogue.view import IsView
from zkv.documents.store.changes.feed import RESTORED
from zkv.documents.store.index_builds.declarations import has_documents
from zkv.documents.store.layout.collection import Namespace, decode_name_row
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
    name_key,
)
from zkv.documents.store.layout.parallel import OF_MALFORMED_ROWS, one_by_one
from zkv.documents.store.layout.piece_headers import is_header
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.operations.tenant_restores import switch

_CATALOGUE: Final = key_group_of(CATALOGUE_NAMES) + SLASH
_OF_STREAMS: Final = (CATALOGUE_NOTES, CATALOGUE_CHECKPOINTS, CATALOGUE_SUCCESSION)
_ROWS_AT_A_TIME: Final = 100
_NAME_CHARACTERS: Final = 32  # of a collection's name, in the one that it gets when it is set aside


class SavedRow(NamedTuple):
    """A row of a backup. A `ttl_ms` of 0 means that the row does not expire."""

    key: bytes
    value: bytes
    ttl_ms: int = 0


class Namesakes(NamedTuple):
    """What clients have created under saved names: the old and new names of collections or views, and the tenants."""

    renamed: list[tuple[Namespace, Namespace]]
    tenants: list[Tenant]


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


def restore_catalogue(rows: Iterable[SavedRow], environment: Callable[[], Environment]) -> Steps[Namesakes]:
    """Write the rows that a restore has held back, and return what already had a saved name."""
    catalogue, namesakes = Catalogue(environment, ALL_RIGHTS), Namesakes([], [])
    state = StoreState(catalogue, environment, one_by_one, ClientState(), RecentRows.empty())
    partitions: dict[bytes, list[SavedRow]] = {}
    for row in rows_to_restore(rows):
        if tenants.in_catalogue(row.key):
            partitions.setdefault(key_group_of(row.key), []).append(row)
        elif row.key.startswith(CATALOGUE_NAMES):
            yield from _restore_name(state, row, namesakes)
        else:
            yield from catalogue.write([_put(row)])
    for some in partitions.values():
        yield from _restore_partition(catalogue, some, namesakes)
    return namesakes


def _put(row: SavedRow) -> Put | PutWithTtl:
    return PutWithTtl(*row) if row.ttl_ms else Put(row.key, row.value)


def _restore_partition(catalogue: Catalogue, rows: list[SavedRow], namesakes: Namesakes) -> Steps[None]:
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
        record = tenants.decode_record(value)
        if not (yield from _restore_tenant(tenant, record, names.get(tenant.database.encode(), {}))):
            namesakes.tenants.append(tenant)
            others.append(Put(upkeep.garbage_key(tenant.partition, record.id), b""))
    for start in range(0, len(others), _ROWS_AT_A_TIME):
        yield from catalogue.write(others[start : start + _ROWS_AT_A_TIME])
    if partition := apps.partition_of(rows[0].key):
        yield from wake_workers(partition)


def _restore_tenant(tenant: Tenant, record: tenants.Record, names: dict[bytes, bytes]) -> Steps[bool]:
    """Returns False if another tenant has the name. One with the saved id is that of another restore."""
    for _ in attempts():
        present = (yield from read_rows([tenant.key]))[tenant.key]
        if present is not None or (yield from switch(tenant, None, record, names)):
            break
    return present is None or tenants.decode_record(present.value).id == record.id


def _restore_name(state: StoreState, row: SavedRow, namesakes: Namesakes) -> Steps[None]:
    while not (yield from state.catalogue.write([PutIf(row.key, row.value, 0)])):
        present = (yield from read_rows([row.key]))[row.key]
        if present is not None and present.value == row.value:  # another restore was first
            return
        name = Namespace(*row.key.removeprefix(CATALOGUE_NAMES).decode().split("\0"))
        if present is not None and (aside := (yield from _set_aside(state, name, present, row.value))):
            namesakes.renamed.append((name, aside))


def _set_aside(state: StoreState, name: Namespace, present: Row, saved: bytes) -> Steps[Namespace | None]:
    """Free a name, and return the new name of what had it, unless that is an empty collection or the saved view.

    The rename ends the writes under the old name. So only after it can a collection be known to be empty.
    """
    catalogue, suffix = state.catalogue, random_bytes(state.environment(), 4).hex()
    aside = Namespace(name.database, f"lost+found.{name.collection[:_NAME_CHARACTERS]}.{suffix}")
    try:
        yield from catalogue.rename(name, aside, replaces=False)
    except (DocumentError, *OF_MALFORMED_ROWS) as error:  # a view, or a row that no client can use
        is_saved = isinstance(error, IsView) and error.view.options == decode_name_row(name, saved, 0).options
        copy = [] if is_saved else [PutIf(name_key(*aside), present.value, 0)]
        is_moved = yield from catalogue.write([Delete(name_key(*name), present.version), *copy])
        return aside if is_moved and copy else None
    moved = yield from catalogue.current(aside)
    if moved is None or (yield from has_documents(state, moved, {}, 1)):
        return aside
    yield from catalogue.drop(aside)
    return None


def databases_in(keys: Iterable[bytes]) -> set[str]:
    """The databases that have the row of a name among these keys. Those of tenants count as the app."""
    names = filter(None, map(name_in_key, keys))
    return {tenants.app_of_database(name.partition(b"\0")[0].decode()) for name in names}


def _kind(key: bytes) -> bytes:
    """The kind of a row of a collection; b"" for all other rows."""
    return kind_of(key) if is_in_bucket(key) else b""
