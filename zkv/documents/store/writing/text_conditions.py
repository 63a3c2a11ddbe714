"""Keeps a commit from storing an `_id` or a unique value that another document has as text.

The commit requires that the ranges of its `TextSearch`es are empty. It runs the searches instead if it has recently met
text, or if a search covers several buckets, which the commit would have to lock.
"""

from collections.abc import Sequence

from zkv.core.client.request import Request
from zkv.core.shard.atomic_batch import CheckRange
from zkv.core.shardmap.partitioner import after_prefix
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.layout.collection import Collection
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.sources.text_searches import run_searches
from zkv.documents.store.writing.row_operations import Change
from zkv.documents.store.writing.unique_keys import duplicate


class AssumeEmpty(Request[bool]):
    """Asks a transaction to check these ranges only at its commit. The answer says whether it does."""

    __slots__ = ("ranges",)

    def __init__(self, ranges: list[CheckRange]) -> None:
        super().__init__()
        self.ranges = ranges


def text_conditions(
    state: StoreState, collection: Collection, changes: Sequence[Change], *, may_assume: bool = True
) -> Steps[list[CheckRange] | DocumentError]:
    """Return the conditions for the commit of these changes, or the error for a `Refused`."""
    searches = [search for change in changes for search in change.searches]
    prefixes: dict[bytes, None] = {}
    for search in searches:
        if search.keeps_text and len(changes) > 1:  # no search sees the other changes
            return DocumentError("the writes of unique values depend on each other", Code.WriteConflict)
        may_assume = may_assume and len(search.prefixes) == 1
        prefixes[search.prefixes[0]] = None
    if may_assume and not state.duplicates.has_any_beside(collection.prefixes[0], lambda: state.environment().now_ms):
        empty = [CheckRange(prefix, after_prefix(prefix), 0, 0) for prefix in prefixes]
        if not state.is_in_transaction:
            return empty
        if (yield AssumeEmpty(empty)):
            return []
    found = yield from run_searches(collection, searches, state.run_all)
    if any(page.rows for one in found for page in one.pages):
        state.duplicates.add(collection.prefixes[0], state.environment().now_ms)
    for one in found:
        if one.documents:
            change = next(change for change in changes if one.search in change.searches)
            assert change.after is not None
            return duplicate(collection, one.search.entry or change.key, change.after.document)
    if state.is_in_transaction:  # it checks all its reads
        return []
    return list(dict.fromkeys([page for one in found if one.search.can_move for page in one.pages]))
