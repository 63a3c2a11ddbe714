"""Asks the coordinator to cut collections into shards: when they have outgrown one, and when they are sharded.

The size at which a collection is too large is not decided here. The coordinator reports a bucket as oversized when it
has outgrown its shard: see `sizes_of` in `zkv.core.coordinator.schedulers.splits`. This module decides
whether the collection may be cut, and gives it its bucket roots first.
"""

from contextlib import suppress
from typing import Final

from zkv.core.client import admin
from zkv.core.client.group_cuts import keys_to_cut_at, shards_of
from zkv.core.formats import tenants
from zkv.core.shardmap.key_groups import group_start
from zkv.core.shardmap.messages import MapSnapshot
from zkv.core.shardmap.partitioner import after_prefix
from zkv.documents.store.catalogue.catalogue import Catalogue
from zkv.documents.store.catalogue.state import StoreState, attempts
from zkv.documents.store.layout import limits, requests
from zkv.documents.store.layout.buckets import BUCKETS
from zkv.documents.store.layout.collection import Collection, Namespace
from zkv.documents.store.layout.keys import (
    DOCUMENT,
    HAS_ROOT,
    SLASH,
    TABLE,
    bucket_prefix_of,
    collection_id_of,
    is_in_bucket,
    is_in_root,
)
from zkv.documents.store.layout.parallel import each
from zkv.documents.store.layout.requests import Steps
from zkv.errors import ZkvError

_SAMPLE_MIN: Final = 256  # keys, of a bucket that has more


def cut_oversized(state: StoreState) -> Steps[None]:
    """Order the first cut of each bucket that is too large for a shard. The coordinator plans all further cuts.

    A restore can put a collection without bucket roots into a range that is already cut. This gives it its roots, too.
    """
    keys = [key for key in (yield from keys_to_cut_at(TABLE, SLASH)) if not is_in_root(key)]
    starts = [info.start for info in shards_of((yield admin.shard_map()), TABLE)]
    borders = [start for start in starts if is_in_bucket(start) and group_start(start, SLASH) != start]
    marks = [bucket_prefix_of(key) + HAS_ROOT for key in borders if tenants.data_prefix_of(key)]
    rows = yield from requests.read_many_rows(marks, limits.READ_ROWS)
    rooted = {collection_id_of(key) for key, row in rows.items() if row is not None}  # their names are not needed
    ids = set(map(collection_id_of, keys)) | (set(map(collection_id_of, borders)) - rooted)
    found = yield from state.catalogue.with_ids(ids)
    yield from each(
        [cut_collection(state.catalogue, one, [key for key in keys if key.startswith(one.id)]) for one in found]
    )


def can_be_cut(collection: Collection) -> bool:
    """Whether the collection may be cut. A capped collection may not, because it needs the order of one shard."""
    return not collection.options.get("capped")


def spread_at_once(collection: Collection) -> Steps[None]:
    """Ask the coordinator to split the collection into one shard for each node now, at least 2 and at most 16.

    Nothing happens if it already has that many. An error is ignored, because shards also split by themselves as they
    grow.
    """
    with suppress(ZkvError):  # a node is down, or the user may not split shards
        shard_map: MapSnapshot = yield admin.shard_map()
        wanted = min(max(2, sum(node.accepts_replicas for node in shard_map.nodes)), BUCKETS)
        if sum(info.start.startswith(collection.id) for info in shards_of(shard_map, TABLE)) + 1 >= wanted:
            return
        keys = collection.prefixes if collection.is_sharded else (yield from _sample(collection.prefixes[0] + DOCUMENT))
        split = admin.split_table if collection.is_sharded else admin.cut_group
        for key in dict.fromkeys(keys[len(keys) * part // wanted] for part in range(1, wanted) if keys):
            yield split(TABLE, key)


def spread_created(catalogue: Catalogue, namespace: Namespace) -> Steps[None]:
    """Spread a new sharded collection. An error is ignored, because the creation has taken effect."""
    with suppress(ZkvError):
        collection = yield from catalogue.without_view(namespace)
        if collection is not None and collection.is_sharded:
            yield from spread_at_once(collection)


def cut_collection(catalogue: Catalogue, listed: Collection, keys: list[bytes]) -> Steps[None]:
    """Give the collection its bucket roots if it has none, and then cut its buckets at these keys.

    Nothing happens if the collection is capped. One without roots is also left alone if it has lost its name.
    """
    if not can_be_cut(listed):
        return
    for _ in attempts() if not listed.has_roots else ():
        collection = yield from catalogue.without_view(listed.namespace)
        if collection is None or collection.id != listed.id:
            return
        if collection.has_roots or (yield from catalogue.add_roots(collection)):
            break
    if keys:
        yield requests.read_rows(listed.root_marks)
    for key in keys:
        yield admin.cut_group(TABLE, key)


def _sample(prefix: bytes) -> Steps[list[bytes]]:
    """Scan all keys with the prefix, and return a few hundred of them at even distances."""
    keys: list[bytes] = []
    passed, step = 0, 1
    position: bytes | None = None
    while True:
        page = yield requests.scan_page(prefix, after_prefix(prefix), limit=limits.PAGE_ROWS, position=position)
        keys += [row[0] for row in page.rows[-passed % step :: step]]
        passed += len(page.rows)
        if len(keys) >= 2 * _SAMPLE_MIN:
            keys, step = keys[::2], 2 * step
        if (position := page.position) is None:
            return keys
