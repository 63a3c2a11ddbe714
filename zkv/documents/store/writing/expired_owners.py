"""Finds the expired documents that have an `_id` or a unique value of a write, so that its commit deletes them."""

from collections.abc import Sequence
from typing import NamedTuple

from zkv.documents.store.catalogue.expiry import read_expiry
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.layout import limits, requests
from zkv.documents.store.layout.collection import Collection
from zkv.documents.store.layout.keys import holds_id
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.stored_documents import Stored
from zkv.documents.store.sources.dropped_collection_checks import OpenCollection
from zkv.documents.store.sources.large_documents import read_documents
from zkv.documents.store.sources.text_searches import run_searches
from zkv.documents.store.writing.row_operations import Change, change_of
from zkv.documents.store.writing.update_and_upsert_effects import Effect
from zkv.errors import TooLarge


class Owners(NamedTuple):
    """The documents that are in the way of some changes.

    - `removals`: the deletions of the expired ones.
    - `taken`: the keys of the live ones, with those of their entries.
    - `has_text`: a live one has a wanted value as text.
    """

    removals: list[Change]
    taken: set[bytes]
    has_text: bool

    def explain(self, key: bytes) -> bool:
        """Whether a live document is the cause of the duplicate at this key. An empty key stands for a text."""
        return key in self.taken if key else self.has_text


def read_owners(state: StoreState, collection: Collection, changes: Sequence[Change]) -> Steps[Owners]:
    """Read the owners of all keys that the changes need. A document that they change themselves is left out."""
    expiry = yield from read_expiry(state, collection)
    wanted = {key: change.encoded_id for change in changes for key in change.new_keys}
    rows = yield from requests.read_many_rows(list(wanted), limits.READ_ROWS)
    ids = [wanted[key] if holds_id(key) else row.value for key, row in rows.items() if row is not None]
    found = yield from _read(collection, list(dict.fromkeys(ids)))
    searches = yield from run_searches(
        collection, [one for change in changes for one in change.searches], state.run_all
    )
    with_text = [stored for search in searches for stored in search.documents]
    changed = {change.encoded_id for change in changes if change.before is not None or change.departure is not None}
    owners = Owners([], set(), any(not expiry.has(stored.document) for stored in with_text))
    for stored in {one.encoded_id: one for one in (*found, *with_text) if one.encoded_id not in changed}.values():
        removal = change_of(collection, Effect(stored, None, True), validates=False)
        assert removal is not None
        if expiry.has(stored.document):
            owners.removals.append(removal)
        else:
            owners.taken.update([removal.key], [entry.key for entry in removal.entries])
    return owners


def _read(collection: Collection, ids: Sequence[bytes]) -> Steps[list[Stored]]:
    if len(ids) <= limits.FIRST_PAGE_ROWS:
        try:
            return (yield from read_documents(OpenCollection(collection), ids)) if ids else []
        except TooLarge:
            if len(ids) == 1:
                raise
    half = len(ids) // 2
    return (yield from _read(collection, ids[:half])) + (yield from _read(collection, ids[half:]))
