"""Lists the documents that an update of the shard key has moved, for queries that read several buckets meanwhile.

The commit of a move adds it to a numbered list in the document's home. So the moves of one document have an order.
"""

from collections.abc import Sequence
from typing import NamedTuple

from zkv.core.shard.atomic_batch import AtomicOperation, PutWithTtl
from zkv.core.shard.commands import PutIf
from zkv.documents.store.layout import limits, requests
from zkv.documents.store.layout.collection import Collection
from zkv.documents.store.layout.keys import MOVES
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.retention_times import MOVE_TTL_MS


class Move(NamedTuple):
    """The document with this encoded `_id` has left the bucket `source`."""

    source: int
    encoded_id: bytes


def listing_of(collection: Collection, move: Move) -> Steps[list[AtomicOperation]]:
    """Read the length of the list, and build the operations that add the move if it still has that length."""
    key = collection.prefixes[collection.bucket(move.encoded_id)] + MOVES
    version, count = (yield requests.read_rows([key]))[key] or (0, b"0")
    item = PutWithTtl(key + count, bytes([move.source]) + move.encoded_id, MOVE_TTL_MS)
    return [PutIf(key, b"%d" % (int(count) + 1), version), item]


def count_moves(collection: Collection) -> Steps[list[int]]:
    """Read the length of each bucket's list."""
    keys = [prefix + MOVES for prefix in collection.prefixes]
    rows = yield requests.read_rows(keys)
    return [0 if rows[key] is None else int(rows[key].value) for key in keys]


def moves_between(collection: Collection, before: Sequence[int], after: Sequence[int]) -> Steps[list[Move] | None]:
    """Read the moves between two results of `count_moves`. Returns None if one of them has expired."""
    keys = [
        b"%b%b%d" % (prefix, MOVES, number)
        for prefix, first, end in zip(collection.prefixes, before, after, strict=True)
        for number in range(first, end)
    ]
    rows = yield from requests.read_many_rows(keys, limits.READ_ROWS)
    moves = [Move(row.value[0], row.value[1:]) for row in map(rows.get, keys) if row is not None]
    return moves if len(moves) == len(keys) else None
