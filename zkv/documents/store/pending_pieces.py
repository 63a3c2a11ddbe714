"""Deletes the pieces that an interrupted write of release 0.2.0 has left.

That release marks the pieces of a commit over several shards in the catalogue. The commit deletes the mark on condition
of its version. A mark that stays becomes garbage, and the commit then fails.
"""

from zkv.core.shard.commands import Delete, Put
from zkv.documents.store import limits, requests
from zkv.documents.store.catalogue import rows_with_prefix
from zkv.documents.store.keys import CATALOGUE_GARBAGE, CATALOGUE_PIECES
from zkv.documents.store.requests import Steps
from zkv.documents.store.state import StoreState


def discard_abandoned_pieces(state: StoreState) -> Steps[None]:
    """Make garbage of the pieces that have waited too long for their commit."""
    for key, version, since_ms in (yield from rows_with_prefix(CATALOGUE_PIECES, limits.GARBAGE_PAGE_ROWS)):
        if abs(state.environment().now_ms - int(since_ms)) >= limits.LEASE_MS:
            yield requests.write(
                [Delete(key, version), Put(CATALOGUE_GARBAGE + key.removeprefix(CATALOGUE_PIECES), b"")]
            )
