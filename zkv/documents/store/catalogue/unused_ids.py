"""Keeps a new collection from getting an id that is in use. `zkv.core.formats.collection_ids` makes the ids."""

from zkv.core.formats import tenants
from zkv.core.shard.atomic_batch import CheckVersion
from zkv.documents.store.layout.buckets import bucket_prefixes
from zkv.documents.store.layout.keys import CATALOGUE_DROPPED, HAS_ROOT, INDEXES


def unused_id_checks(collection_id: bytes) -> list[CheckVersion]:
    """Build the conditions that no collection has this id, and that no dropped one still has rows under it.

    An id has at most 48 random bits. The first bucket of each collection has an index row, or else the mark of a root.
    In a tenant, an id has 64 random bits and few rivals. It needs no condition, so its creation stays in one shard.
    """
    if tenants.data_prefix_of(collection_id):
        return []
    buckets = [bucket_prefixes(collection_id, is_sharded=is_sharded)[0] for is_sharded in (False, True)]
    keys = [bucket + kind for bucket in buckets for kind in (INDEXES, HAS_ROOT)]
    return [CheckVersion(key, 0) for key in (CATALOGUE_DROPPED + collection_id, *keys)]
