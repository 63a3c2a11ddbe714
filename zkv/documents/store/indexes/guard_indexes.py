"""Defines guard indexes. Each is a hidden partial index of the documents with one deviation: see `catalogue.forms`.

It is empty as long as all documents are in their model's form. Every writer maintains it as any other partial index.
"""

from functools import lru_cache
from hashlib import blake2b
from typing import Final

from zkv.documents.store.layout.bson_codec import decode
from zkv.documents.store.layout.collection import GUARD_FIELDS, Index

GUARD_PREFIX: Final = "zkv_guard_"
# A collection has so many beside the usual ones of its indexes, for other queries and for another release. Each write
# tests the filters of all.
FURTHER_GUARD_INDEXES_MAX: Final = 16


@lru_cache(256)
def guard_index(selector: bytes, *, is_global: bool) -> Index:
    """Define the index of the documents that match the encoded filter. It has no number yet.

    A global index has the entries of all buckets in the first one. The option `unique` has that effect.
    """
    name = GUARD_PREFIX + blake2b(selector + bytes([is_global]), digest_size=8).hexdigest()
    options = {"hidden": True, "unique": is_global, "partialFilterExpression": decode(selector)}
    return Index(0, name, GUARD_FIELDS, options, is_ready=False)
