"""Reads the rows that define collections, without a cache and without a check of rights."""

from collections.abc import Sequence
from contextlib import suppress

from zkv.core.client.scan import ScanRow
from zkv.core.client.transactions.read_moment import Replies
from zkv.core.formats import tenants
from zkv.core.shard.key_layout import Row
from zkv.core.shardmap.partitioner import after_prefix
from zkv.documents.errors import Code, DocumentError, WriteConflict
from zkv.documents.store.catalogue.tenancy import Tenancy
from zkv.documents.store.catalogue.view import VIEW_ON, IsView, View
from zkv.documents.store.layout import limits, requests
from zkv.documents.store.layout.collection import (
    Collection,
    Namespace,
    decode_name_row,
    index_row_keys,
    with_indexes,
)
from zkv.documents.store.layout.keys import (
    COUNT,
    INDEXES,
    SLASH,
    former_key,
    name_key,
)
from zkv.documents.store.layout.requests import Steps
from zkv.errors import NoSuchTable


def rows_with_prefix(prefix: bytes, page_rows: int = 0) -> Steps[list[ScanRow]]:
    """Read all rows with this key prefix, in pages of `page_rows` if given. Without a table, there are none."""
    found: list[ScanRow] = []
    position: bytes | None = None
    while True:
        try:
            page = yield requests.scan_page(
                prefix, after_prefix(prefix), limit=page_rows or limits.PAGE_ROWS, position=position
            )
        except NoSuchTable:
            return []
        found += page.rows
        position = page.position
        if position is None:
            return found


def read_rows(keys: Sequence[bytes]) -> Steps[dict[bytes, Row | None]]:
    """Read the rows with these keys. If the table does not exist, all of them count as absent."""
    try:
        rows: dict[bytes, Row | None] = yield requests.read_rows(keys)
    except NoSuchTable:
        return dict.fromkeys(keys)
    return rows


def read_row(key: bytes) -> Steps[Row | None]:
    """Read one row, as `read_rows` does."""
    return (yield from read_rows([key]))[key]


def name_in(value: bytes) -> Namespace:
    """Decode the name in a row that a drop or a rename has left."""
    return Namespace(*value.decode().split("\0"))


def listed_names(prefix: bytes) -> Steps[list[Collection]]:
    """Read and decode the name rows with this key prefix. The collections have no indexes yet."""
    return [
        decode_name_row(name_in(key[key.index(SLASH) + 2 :]), value, version)
        for key, version, value in (yield from rows_with_prefix(prefix))
    ]


def has_index_row(collection: Collection) -> Steps[bool]:
    """Whether the collection still exists. Its index row can move to the bucket root, so that is read second."""
    for prefix in (collection.prefixes[0], collection.with_roots().roots[0]):
        if (yield from read_row(prefix + INDEXES)) is not None:
            return True
    return False


def read_collection(
    namespace: Namespace, tenancy: Tenancy, further: dict[bytes, Row | None] | None = None
) -> Steps[Collection | None]:
    """Read the name's row, the index rows, and the name's row again, to detect a rename in between.

    The row of the former collections is read even if the name is absent. By that row, a transaction notices a
    collection that has come and gone. The keys of `further` are read with the name's row, and get their rows.
    """
    key, further = name_key(*namespace), further or {}
    of_name = [key, former_key(*namespace), *tenancy.keys(namespace.database), *further]
    again = yield from read_rows(of_name)
    further |= {one: again[one] for one in further}
    name_row = again[key]
    for _ in range(limits.ATTEMPTS_MAX):
        tenancy.site(namespace.database, again)
        if name_row is None:
            return None
        collection = decode_name_row(namespace, name_row.value, name_row.version)
        if VIEW_ON in collection.options:
            raise IsView(View(namespace, collection.options, name_row.version))
        again = yield from _read_state(collection, of_name)
        rows = [row for row in map(again.get, index_row_keys(collection.roots)) if row is not None]
        before, name_row, former = name_row, again[key], again[former_key(*namespace)]
        further |= {one: again[one] for one in further}
        if name_row != before:
            continue
        if len(rows) < len(collection.prefixes):
            raise incomplete(namespace)
        if len({row.value for row in rows}) == 1:
            counts = [again.get(prefix + COUNT) for prefix in collection.prefixes]
            count = sum(int(row.value) for row in counts if row is not None)
            collection = collection._replace(former=former.value if former is not None else None, earlier_count=count)
            return with_indexes(collection, rows[0].value, [row.version for row in rows])
    raise WriteConflict(f"other clients changed the collection {namespace} too often")


def _read_state(collection: Collection, of_name: Sequence[bytes]) -> Steps[dict[bytes, Row | None]]:
    """Read the index rows, the counts from before any roots, and no earlier than these the rows `of_name`.

    A tenant usually lies in the shard of its names, so one reply can have all.
    """
    keys, replies = index_row_keys(collection.roots), Replies()
    if tenants.data_prefix_of(collection.id) and not collection.has_roots:
        rows: dict[bytes, Row | None] = dict.fromkeys([*keys, *of_name])
        with suppress(NoSuchTable):
            rows = yield replies.to(requests.read_rows(list(rows)))
    else:
        rows = yield from read_rows(keys)
    if collection.has_roots:
        rows |= yield from read_rows([*[prefix + COUNT for prefix in collection.prefixes], *collection.root_marks])
    return rows if len(replies.spans) + replies.unstamped == 1 else rows | (yield from read_rows(of_name))


def incomplete(namespace: Namespace) -> DocumentError:
    """The error for a collection that lacks some of its rows."""
    what = f"rows of the collection {namespace} are missing; if a restore is in progress, wait for its end"
    return DocumentError(what, Code.InternalError)
