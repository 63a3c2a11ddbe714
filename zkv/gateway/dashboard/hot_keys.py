"""Converts the most requested rows of the cluster into the row keys, Redis keys and documents that users know."""

from collections.abc import Callable, Mapping
from typing import Final

import msgspec

from zkv.client.aio import AsyncClient
from zkv.core.client import operations as ops
from zkv.core.formats.tables import is_of_gateways
from zkv.core.node.stats.hot_keys import HotKey
from zkv.documents.store.layout import keys
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.exact_bson import only_id
from zkv.documents.store.layout.piece_headers import is_header
from zkv.gateway.dashboard.documents import named
from zkv.gateway.dashboard.history import Answers
from zkv.gateway.dashboard.names import collection_names
from zkv.gateway.dashboard.sources import Shown
from zkv.gateway.dashboard.texts import line_of
from zkv.gateway.redis.model.keyspace_event_rows import key_of
from zkv.gateway.redis.model.rows import is_metadata
from zkv.gateway.redis.model.tables import DATABASES, TABLES

SHOWN_MAX: Final = 10


def reported(answers: Answers) -> list[HotKey]:
    """Return the hot keys that the nodes report, the hottest first."""
    lists = [msgspec.convert(one.get("requested_keys", []), list[HotKey]) for one in answers.values() if one]
    return sorted([key for some in lists for key in some], reverse=True)


async def readable(
    found: list[HotKey], may_read: Callable[[str], bool], collections: Mapping[bytes, Namespace], client: AsyncClient
) -> list[Shown]:
    """Return the rows, Redis keys and documents in `found` that a user may read, up to SHOWN_MAX.

    `collections` has the collections that the user may read, by their ids.
    """
    shown: list[Shown] = []
    for rate, table, text in found:
        key, item = bytes.fromhex(text), None
        if table == keys.TABLE:
            item = await _document(client, key, collections.get(keys.collection_id_of(key)))
        elif may_read(table) and table in TABLES[:DATABASES] and is_metadata(key):
            item = {"kind": "redis", "source": str(TABLES.index(table)), "name": line_of(key_of(key))}
        elif may_read(table) and not is_of_gateways(table):
            item = {"kind": "rows", "source": table, "name": line_of(key)}
        shown += [item | {"per_s": rate}] if item is not None else []
        if len(shown) == SHOWN_MAX:
            break
    return shown


async def _document(client: AsyncClient, key: bytes, namespace: Namespace | None) -> Shown | None:
    """Read a hot row of the table of documents, and return the collection and name of the document in it.

    Returns None if the row is missing or no document, or if `namespace` is None because the user may not read it. The
    read is needed because the row's key does not tell the `_id`.
    """
    if namespace is None or keys.SLASH not in key or keys.kind_of(key) != keys.DOCUMENT:
        return None
    request = ops.get_entry(key, table=keys.TABLE)
    request.keeps_headers = True
    entry = await client.ask(request)
    if entry is None:
        return None
    is_small = isinstance(entry.value, bytes) and not is_header(entry.value)
    name: Shown = named(only_id(entry.value)) if is_small else {"label": "a large document"}
    return collection_names(namespace) | name
