"""Divides a collection into buckets, and chooses the bucket of a document. `keys` lists the rows of a bucket."""

from typing import Final
from zlib import crc32

from zkv.documents.store.layout.keys import SLASH

BUCKETS: Final = 16  # of a sharded collection


def bucket_prefixes(collection_id: bytes, *, is_sharded: bool) -> tuple[bytes, ...]:
    """Return the key prefix of each bucket of a collection: 16 if it is sharded, and otherwise one."""
    if not is_sharded:
        return (collection_id + SLASH,)
    return tuple(b"%b%x/" % (collection_id, bucket) for bucket in range(BUCKETS))


def bucket_of(content: bytes, buckets: int) -> int:
    """The number of the bucket for `content`, which is an encoded `_id` or the id of a session."""
    return crc32(content) % buckets if buckets > 1 else 0
