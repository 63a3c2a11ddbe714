"""Deletes the pieces of large documents whose commit a client of release 0.4.0 or earlier has abandoned.

A mark in the catalogue names such pieces. The commit deletes the mark, on condition of its version. So a late
commit fails.
"""

from zkv.core.shard.commands import Delete, Put
from zkv.documents.store.catalogue.catalogue import rows_with_prefix
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.layout import limits, requests
from zkv.documents.store.layout.keys import CATALOGUE_GARBAGE, CATALOGUE_PIECES
from zkv.documents.store.layout.requests import Steps


def discard_abandoned_pieces(state: StoreState) -> Steps[None]:
    """Hand the pieces that have waited too long for their commit to garbage collection."""
    for key, version, since_ms in (yield from rows_with_prefix(CATALOGUE_PIECES, limits.GARBAGE_PAGE_ROWS)):
        if abs(state.environment().now_ms - int(since_ms)) >= limits.LEASE_MS:
            garbage = Put(CATALOGUE_GARBAGE + key.removeprefix(CATALOGUE_PIECES), b"")
            yield requests.write([Delete(key, version), garbage])
