"""Counts the documents and bytes that a collection has in each shard."""

from typing import NamedTuple

from zkv.core.client import admin
from zkv.core.client.group_cuts import shards_of
from zkv.core.shard.descriptor import ShardDescriptor, leader_of
from zkv.core.shardmap.partitioner import after_prefix
from zkv.documents.meter import tick
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.layout import limits, requests
from zkv.documents.store.layout.collection import Collection, Namespace
from zkv.documents.store.layout.keys import DOCUMENT, TABLE
from zkv.documents.store.layout.piece_headers import size_of
from zkv.documents.store.layout.requests import Steps

Key = bytes  # a field of ShardPart has that name


class ShardPart(NamedTuple):
    """One shard that has keys of a collection, with the number and the size of its documents there.

    `nodes` are the nodes with a voting replica. `leader` is one of them, or empty if no leader is known.
    """

    shard: int
    leader: str
    nodes: tuple[str, ...]
    start: Key
    end: Key
    documents: int
    bytes: int


def distribution(state: StoreState, namespace: Namespace) -> Steps[list[ShardPart]]:
    """List a collection's shards in key order, each with its documents and bytes, or none if it is absent.

    This reads all documents, and not at one moment.
    """
    collection = yield from state.catalogue.current(namespace)
    if collection is None:
        return []
    low, high = collection.roots[0], after_prefix(collection.prefixes[-1])
    parts: list[ShardPart] = []
    for info in shards_of((yield admin.shard_map()), TABLE):
        if info.start < high and (not info.end or low < info.end):
            nodes = tuple(str(voter.node) for voter in info.membership.voters)
            documents, size = yield from _documents_in(collection, info)
            parts.append(ShardPart(info.shard, leader_of(info) or "", nodes, info.start, info.end, documents, size))
    return parts


def _documents_in(collection: Collection, info: ShardDescriptor) -> Steps[tuple[int, int]]:
    """Count the documents of the collection in this shard, and their bytes."""
    documents = size = 0
    for prefix in collection.prefixes:
        position: bytes | None = max(prefix + DOCUMENT, info.start)
        end = min(filter(None, (after_prefix(prefix + DOCUMENT), info.end)))
        while position is not None and position < end:
            page = yield requests.scan_page(position, end, limit=limits.PAGE_ROWS)
            documents += len(page.rows)
            size += sum(size_of(value) for _, _, value in page.rows)
            position = page.position
            tick()
    return documents, size
