"""Keeps a commit from storing an `_id` or a unique value that another document has as text.

The commit requires that the ranges of its `TextSearch`es are empty. It runs the searches instead if it has recently met
text, or if a search covers several buckets, which the commit would have to lock.

No model stores a text between such a search and its commit: see `text_marks`.
"""

from collections.abc import Sequence

from zkv.core.client.request import Request
from zkv.core.shard.atomic_batch import AtomicOperation, CheckRange
from zkv.core.shardmap.partitioner import after_prefix
from zkv.documents.errors import DocumentError
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.indexes.unique_keys import duplicate
from zkv.documents.store.layout.collection import Collection
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.sources.text_searches import run_searches
from zkv.documents.store.writing.row_operations import Change
from zkv.documents.store.writing.text_marks import text_left


class AssumeEmpty(Request[bool]):
    """Asks a transaction to check these ranges only at its commit. The answer says whether it does."""

    __slots__ = ("ranges",)

    def __init__(self, ranges: list[CheckRange]) -> None:
        super().__init__()
        self.ranges = ranges


def text_conditions(
    state: StoreState,
    collection: Collection,
    changes: Sequence[Change],
    removals: Sequence[Change] = (),
    *,
    may_assume: bool = True,
) -> Steps[Sequence[AtomicOperation] | DocumentError]:
    """Return the conditions for the commit of these changes, or the error for a `Refused`.

    The documents that the commit deletes by `removals` are no duplicates.
    """
    searches = [search for change in changes for search in change.searches]
    may_assume = may_assume and not removals and all(len(search.prefixes) == 1 for search in searches)
    duplicates = state.client.duplicates
    if may_assume and not duplicates.has_any_beside(collection.prefixes[0], lambda: state.environment().now_ms):
        empty = [CheckRange(key, after_prefix(key), 0, 0) for key in dict.fromkeys(one.prefixes[0] for one in searches)]
        if state.transaction is None:
            return empty
        if (yield AssumeEmpty(empty)):
            return []
    found = yield from run_searches(collection, searches, state.run_all)
    if any(page.rows for one in found for page in one.pages):
        duplicates.add(collection.prefixes[0], state.environment().now_ms)
    removed = {removal.encoded_id for removal in removals}
    for one in found:
        if any(stored.encoded_id not in removed for stored in one.documents):
            if one.search.path != "_id":
                return text_left(collection, one.search.path)
            change = next(change for change in changes if one.search in change.searches)
            assert change.after is not None
            return duplicate(collection, change.key, change.after.document)
    return []
