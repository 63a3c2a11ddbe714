"""Drops all collections of a database.

The drop first writes one row that lists the ids of these collections. From then on, any client can finish it. A
collection that is created later has another id, so it stays.
"""

from collections.abc import Sequence
from typing import Final

from zkv.core.shard.atomic_batch import AtomicOperation, CheckVersion
from zkv.core.shard.commands import Delete, Put
from zkv.documents.store.catalogue.catalogue import random_bytes, read_rows, rows_with_prefix
from zkv.documents.store.catalogue.garbage import delete_some
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.changes.descriptions import describe_database_drop
from zkv.documents.store.layout import requests
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import Collection
from zkv.documents.store.layout.keys import (
    CATALOGUE_DATABASE_DROPS,
    CATALOGUE_DROPPED,
    CATALOGUE_GARBAGE,
    DESCRIPTION,
    collection_id_of,
)
from zkv.documents.store.layout.parallel import each
from zkv.documents.store.layout.requests import Steps, unfinished
from zkv.documents.store.views.definitions import drop_views
from zkv.errors import NoSuchTenant

_MARKED_MAX: Final = 400  # collections: the marks are one transaction
_NONCE_BYTES: Final = 8


def drop_database(state: StoreState, database: str) -> Steps[Document]:
    """Drop all collections and views of a database. Returns `{"dropped": database}`, or {} if it had none."""
    prefixes = [collection.roots[0] for collection in (yield from state.catalogue.all_names(database))]
    has_views = yield from drop_views(state.catalogue, database)
    if not prefixes:
        return {"dropped": database} if has_views else {}
    key = CATALOGUE_DATABASE_DROPS + random_bytes(state.environment(), _NONCE_BYTES) + database.encode()
    yield requests.write([Put(key, b" ".join(prefixes))])
    yield from unfinished(_finish(state, key), "a gateway finishes the drop; repeat the command to wait for it")
    yield from delete_some(state, [collection_id_of(prefix) for prefix in prefixes])
    return {"dropped": database}


def finish_database_drops(state: StoreState) -> Steps[None]:
    """Finish each drop of a database that any client has begun, as its row in the catalogue shows."""
    yield from each([_finish(state, key) for key, _, _ in (yield from rows_with_prefix(CATALOGUE_DATABASE_DROPS))])


def _finish(state: StoreState, key: bytes) -> Steps[None]:
    database = key[len(CATALOGUE_DATABASE_DROPS) + _NONCE_BYTES :].decode()
    while (row := (yield from read_rows([key]))[key]) is not None:
        prefixes = row.value.split()
        wanted = {collection_id_of(prefix) for prefix in prefixes}
        try:
            left = [one for one in (yield from state.catalogue.all_names(database)) if one.id in wanted]
            for listed in left:
                yield from _remove(state, listed, CheckVersion(key, row.version))
        except NoSuchTenant:  # its drop has removed all collections
            left, prefixes = [], []
        if not left:
            marks = yield from _marks(database, prefixes[:_MARKED_MAX], state.catalogue.stamp())
            yield requests.write([Delete(key, row.version), *marks])


def _remove(state: StoreState, listed: Collection, is_wanted: CheckVersion) -> Steps[None]:
    """Drop a collection. The condition keeps a client that was paused from dropping what a restore has brought back."""
    collection = yield from state.catalogue.without_view(listed.namespace)
    if collection is not None and collection.id == listed.id:
        yield from state.catalogue.remove(collection, also=[is_wanted])


def _marks(database: str, prefixes: Sequence[bytes], stamp: int) -> Steps[list[AtomicOperation]]:
    """Build the rows that tell change streams which collections were dropped with their database.

    These rows are marked as garbage in the same write. A collection that was renamed into another database meanwhile is
    left out.
    """
    ids = {collection_id_of(prefix): prefix for prefix in prefixes}
    rows = yield from read_rows([CATALOGUE_DROPPED + one for one in ids])
    dropped = [one for one in ids if rows[CATALOGUE_DROPPED + one] is not None]
    value = describe_database_drop(database, dropped, stamp)
    # A mark may come after the other rows were deleted: it is garbage, too.
    return [
        *[Put(ids[one] + DESCRIPTION, value) for one in dropped],
        *[Put(CATALOGUE_GARBAGE + one, b"") for one in dropped],
    ]
