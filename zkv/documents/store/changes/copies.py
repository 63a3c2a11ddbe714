"""Rows with copies of the documents that a write has stored or deleted.

The shards of a bucket have no common order of changes, but its root has. So change streams take the documents from
there. Each write ends with the same row, so it waits until a large transaction has applied all of its copies.

In any bucket, `journal` also writes copies: of the states that the same commit replaces.
"""

import struct
from collections.abc import Iterator, Sequence
from typing import Final

from zkv.core.shard.atomic_batch import AtomicOperation, CheckRange, PutWithTtl
from zkv.core.shard.commands import Delete, Put, PutIf
from zkv.documents.meter import each
from zkv.documents.store.layout.keys import (
    COPIES,
    DOCUMENT,
    INDEXES,
    SLASH,
    bucket_prefix_of,
    is_in_root,
    kind_of,
    root_of,
)
from zkv.limits import VALUE_BYTES_MAX

_SIZES: Final = struct.Struct(">HI")  # of the encoded `_id` and of the value; a deleted document has none
FURTHER_ROWS_MS: Final = 1_000  # only the changefeed needs them


def copy_rows(operations: Sequence[AtomicOperation]) -> list[AtomicOperation]:
    """The operations that must follow these. A bucket has a root if they require an index row there.

    If they have copies in a root already, those are complete.
    """
    keys = [one.key for one in operations if not isinstance(one, CheckRange) and is_in_root(one.key)]
    rows = {bucket_prefix_of(key) + DOCUMENT: [bytearray()] for key in keys if kind_of(key) == INDEXES}
    for key in keys:
        if kind_of(key) == COPIES:
            rows.pop(bucket_prefix_of(key) + DOCUMENT, None)
    documents = tuple(rows)
    for one in each(operations) if rows else ():
        if isinstance(one, PutIf | Delete) and one.key.startswith(documents):
            prefix = bucket_prefix_of(one.key) + DOCUMENT
            copy = copy_of(one.key, one.value if isinstance(one, PutIf) else b"")
            if len(rows[prefix][-1]) + len(copy) > VALUE_BYTES_MAX:
                rows[prefix].append(bytearray())
            rows[prefix][-1] += copy
    puts: list[AtomicOperation] = []
    for prefix, (*further, last) in rows.items():
        key = root_of(prefix) + COPIES
        puts += [PutWithTtl(b"%b%d" % (key, n), bytes(row), FURTHER_ROWS_MS) for n, row in enumerate(further)]
        puts += [Put(key, bytes(last))] if last else []
    return puts


def copy_of(key: bytes, value: bytes) -> bytes:
    """The part of a row for the document with this key. `value` b"": it was deleted."""
    encoded_id = key[key.index(SLASH) + 1 + len(DOCUMENT) :]
    return _SIZES.pack(len(encoded_id), len(value)) + encoded_id + value


def copies_in(key: bytes, value: bytes) -> Iterator[tuple[bytes, bytes | None]]:
    """The key and the value of each document in such a row. None: it was deleted."""
    prefix, at = bucket_prefix_of(key) + DOCUMENT, 0
    while at < len(value):
        id_bytes, size = _SIZES.unpack_from(value, at)
        start = at + _SIZES.size + id_bytes
        at = start + size
        yield prefix + value[start - id_bytes : start], value[start:at] or None
