"""Keeps the pieces of a large document from leaking if its commit spans several shards or several parts.

Such a commit cannot change a TTL, so the pieces must lose theirs before it. First, a mark in the catalogue names the
pieces. The commit deletes the mark, on condition of its version. If a mark stays too long, housekeeping turns its
pieces into garbage, and a late commit then fails.
"""

from collections.abc import Sequence
from contextlib import suppress
from itertools import chain

from zkv.core.shard.atomic_batch import AtomicOperation, ExtendTtl
from zkv.core.shard.commands import Delete, Put
from zkv.documents.store.catalogue.catalogue import rows_with_prefix
from zkv.documents.store.catalogue.garbage import delete_some
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.layout import limits, requests
from zkv.documents.store.layout.keys import CATALOGUE_GARBAGE, CATALOGUE_PIECES
from zkv.documents.store.layout.requests import Steps
from zkv.errors import ZkvError


def keep_pieces(state: StoreState, values: Sequence[Sequence[bytes]]) -> Steps[list[Delete] | None]:
    """Mark the pieces of each value in the catalogue, and remove their TTLs.

    Returns the deletions of the marks, which the commit must include, or None if the write must begin again.
    """
    now = b"%d" % state.environment().now_ms
    puts = [Put(CATALOGUE_PIECES + keys[0][:-1], now) for keys in values]
    outcome = yield requests.write(puts)
    if outcome.failed is not None:
        return None
    marks = [Delete(put.key, version) for put, version in zip(puts, outcome.results, strict=True)]
    for key in chain.from_iterable(values):  # each can be in another shard
        if (yield requests.write([ExtendTtl(key, 0)])).failed is not None:
            yield from discard_pieces(state, marks)
            return None
    return marks


def discard_pieces(state: StoreState, marks: Sequence[Delete]) -> Steps[None]:
    """Delete the pieces of a commit that has failed. After an error, housekeeping does it."""
    with suppress(ZkvError):
        for mark in marks:
            yield requests.write(_to_garbage(mark))
    yield from delete_some(state, [mark.key.removeprefix(CATALOGUE_PIECES) for mark in marks])


def discard_abandoned_pieces(state: StoreState) -> Steps[None]:
    """Hand the pieces that have waited too long for their commit to garbage collection."""
    for key, version, since_ms in (yield from rows_with_prefix(CATALOGUE_PIECES, limits.GARBAGE_PAGE_ROWS)):
        if abs(state.environment().now_ms - int(since_ms)) >= limits.LEASE_MS:
            yield requests.write(_to_garbage(Delete(key, version)))


def _to_garbage(mark: Delete) -> list[AtomicOperation]:
    return [mark, Put(CATALOGUE_GARBAGE + mark.key.removeprefix(CATALOGUE_PIECES), b"")]
