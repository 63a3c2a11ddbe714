"""Writes copies of stored or deleted documents, where change streams cannot use the documents' own rows.

The shards of a cut bucket have no common order of changes, but its bucket root lies in one shard and has one. So each
write also copies its documents into the root, and change streams read them there. The last copy of each write goes to
the same key. So a write waits until a large transaction before it has applied all of its copies.
`writing.optional_copies` leaves them out while the shard of the root keeps no changes.

`journal` writes copies too, in any bucket: for the states of a document that the same commit replaces again.
"""

import struct
from collections.abc import Iterator, Sequence
from typing import Final

from zkv.core.shard.atomic_batch import AtomicOperation, CheckRange, PutLarge, PutWithTtl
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
from zkv.documents.store.layout.piece_headers import as_bytes
from zkv.limits import VALUE_BYTES_MAX

_SIZES: Final = struct.Struct(">HI")  # of the encoded `_id` and of the value; a deleted document has none
FURTHER_ROWS_MS: Final = 1_000  # only the changefeed needs them


def copy_rows(operations: Sequence[AtomicOperation]) -> list[AtomicOperation]:
    """Build the operations that copy the documents written by `operations` into their bucket roots.

    A bucket has a root if the operations require an index row there. A root that already has copies among the
    operations is skipped, because `journal` has made those complete.
    """
    keys = [one.key for one in operations if not isinstance(one, CheckRange) and is_in_root(one.key)]
    rows = {bucket_prefix_of(key) + DOCUMENT: [bytearray()] for key in keys if kind_of(key) == INDEXES}
    for key in keys:
        if kind_of(key) == COPIES:
            rows.pop(bucket_prefix_of(key) + DOCUMENT, None)
    documents = tuple(rows)
    for one in each(operations) if rows else ():
        if isinstance(one, PutIf | PutLarge | Delete) and one.key.startswith(documents):
            prefix = bucket_prefix_of(one.key) + DOCUMENT
            copy = copy_of(one.key, b"" if isinstance(one, Delete) else as_bytes(one.value))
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
    """Encode the copy of one document, as a part of a row of copies. An empty `value` means that it was deleted."""
    encoded_id = key[key.index(SLASH) + 1 + len(DOCUMENT) :]
    return _SIZES.pack(len(encoded_id), len(value)) + encoded_id + value


def copies_in(key: bytes, value: bytes) -> Iterator[tuple[bytes, bytes | None]]:
    """Decode a row of copies to the key and the value of each document. A value of None means that it was deleted."""
    prefix, at = bucket_prefix_of(key) + DOCUMENT, 0
    while at < len(value):
        id_bytes, size = _SIZES.unpack_from(value, at)
        start = at + _SIZES.size + id_bytes
        at = start + size
        yield prefix + value[start - id_bytes : start], value[start:at] or None
