"""Keeps a commit from storing an `_id` or a unique value that another document has as text.

The commit requires that the ranges of its `TextSearch`es are empty. It runs the searches instead if it has recently met
text, or if a search covers several buckets, which the commit would have to lock.

A text can be stored between such a search and its commit. So a model that writes a text requires that its twin, the key
of the value, is absent, and rewrites a stamp in the twin's bucket. The writer of the value reads that stamp before its
search, and its commit requires that the stamp is unchanged. Keys share stamps, so that their number is bounded.
"""

from collections.abc import Sequence
from zlib import crc32

from zkv.core.client.request import Request
from zkv.core.shard.atomic_batch import AtomicOperation, CheckRange, CheckVersion
from zkv.core.shard.commands import Put
from zkv.core.shardmap.partitioner import after_prefix
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.catalogue.forms import TextSearch
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.layout import limits, requests
from zkv.documents.store.layout.collection import Collection
from zkv.documents.store.layout.keys import SLASH, STAMP, key_group_of
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.reading.unchecked_requests import without_checks
from zkv.documents.store.sources.dropped_collection_checks import ChangedCollection
from zkv.documents.store.sources.text_searches import Found, run_searches
from zkv.documents.store.writing.row_operations import Change
from zkv.documents.store.writing.unique_keys import duplicate
from zkv.errors import NoSuchTable


class AssumeEmpty(Request[bool]):
    """Asks a transaction to check these ranges only at its commit. The answer says whether it does."""

    __slots__ = ("ranges",)

    def __init__(self, ranges: list[CheckRange]) -> None:
        super().__init__()
        self.ranges = ranges


def text_conditions(
    state: StoreState, collection: Collection, changes: Sequence[Change], *, may_assume: bool = True
) -> Steps[Sequence[AtomicOperation] | DocumentError]:
    """Return the conditions and stamps for the commit of these changes, or the error for a `Refused`."""
    searches = [search for change in changes for search in change.searches]
    prefixes: dict[bytes, None] = {}
    twins: dict[bytes, Put] = {}  # the write of each twin's stamp
    for search in searches:
        if search.keeps_text and len(changes) > 1:
            return _dependent()
        if search.is_for_twin:
            twins[search.prefixes[0]] = Put(_stamp(search.prefixes[0]), b"")
        may_assume = may_assume and len(search.prefixes) == 1
        prefixes[search.prefixes[0]] = None
    if twins and any(key in twins for change in changes for key in change.new_keys):
        return _dependent()
    puts = list({put.key: put for put in twins.values()}.values()) if twins else []
    if may_assume and not state.duplicates.has_any_beside(collection.prefixes[0], lambda: state.environment().now_ms):
        empty = [CheckRange(prefix, after_prefix(prefix), 0, 0) for prefix in prefixes]
        if not state.is_in_transaction:
            return [*empty, *puts]
        if (yield AssumeEmpty(empty)):
            return puts
    if state.is_in_transaction and (yield from _passes_unchecked(state, collection, searches)):
        return []
    stamps = [] if state.is_in_transaction else (yield from _unchanged_stamps(changes))
    found = yield from run_searches(collection, searches, state.run_all)
    _note_text(state, collection, found)
    for one in found:
        if one.documents:
            change = next(change for change in changes if one.search in change.searches)
            assert change.after is not None
            return duplicate(collection, one.search.entry or change.key, change.after.document)
    if state.is_in_transaction:  # it checks all its reads
        return puts
    pages = [page for one in found if one.search.can_move or one.search.is_for_twin for page in one.pages]
    return [*dict.fromkeys(pages), *stamps, *puts]


def _passes_unchecked(state: StoreState, collection: Collection, searches: Sequence[TextSearch]) -> Steps[bool]:
    """Whether a transaction finds no duplicate, and need not depend on the texts that it has passed.

    Until a migration, another model may store any text, so that must cause no conflict. The exceptions are a text that
    this model's own updates can move, and the transaction's buffered writes, which only its checked reads see.
    """
    if collection.text_readers or any(one.can_move or one.keeps_text for one in searches):
        return False
    try:
        found = yield from without_checks(run_searches(collection, searches, state.run_all))
    except (ChangedCollection, NoSuchTable):  # the transaction can have created or changed the collection
        return False
    _note_text(state, collection, found)
    assert state.has_written_in is not None
    return not any(one.documents or any(map(state.has_written_in, one.pages)) for one in found)


def _note_text(state: StoreState, collection: Collection, found: Sequence[Found]) -> None:
    if any(page.rows for one in found for page in one.pages):
        state.duplicates.add(collection.prefixes[0], state.environment().now_ms)


def _dependent() -> DocumentError:
    """Build the error that divides a commit, because no search sees its other changes."""
    return DocumentError("the writes of unique values depend on each other", Code.WriteConflict)


def _stamp(key: bytes) -> bytes:
    return key_group_of(key) + SLASH + STAMP + crc32(key).to_bytes(4, "big")[:2]


def _unchanged_stamps(changes: Sequence[Change]) -> Steps[list[CheckVersion]]:
    searching = [change for change in changes if not all(one.is_for_twin for one in change.searches)]
    keys = sorted({_stamp(key) for change in searching for key in change.new_keys})
    rows = yield from requests.read_many_rows(keys, limits.READ_ROWS)
    return [CheckVersion(key, (rows[key] or (0, b""))[0]) for key in keys]
