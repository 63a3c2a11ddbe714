"""Lets a query continue with another plan after a migration has replaced or dropped its index.

The query skips the ids that it has already returned.
"""

from collections.abc import Callable

from zkv.documents.store.catalogue.catalogue import Catalogue, read_rows
from zkv.documents.store.indexes.declared import REPLACEMENT, record_key
from zkv.documents.store.layout.collection import COMPANION, Collection
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.sources.dropped_collection_checks import OpenCollection, read_checked


def reopened(
    catalogue: Catalogue, old: OpenCollection, plan_again: Callable[[OpenCollection], Steps[None]]
) -> Steps[OpenCollection]:
    """Run `plan_again` on the current collection, and return that.

    Raises DocumentError if the collection is gone. As in MongoDB, so does the drop of an index that no model and no
    migration has recorded.
    """

    def read(opened: OpenCollection) -> Steps[OpenCollection | None]:
        if not opened.collection.continues(old.collection) or not (yield from _are_recorded(old, opened.collection)):
            return None
        opened.keys_examined = old.keys_examined
        yield from plan_again(opened)
        return opened

    found = yield from read_checked(catalogue, old.collection.namespace, read, None)
    if found is None:
        raise old.gone()
    return found


def _are_recorded(old: OpenCollection, current: Collection) -> Steps[bool]:
    """Whether the lost indexes have records. Temporary indexes and companions need none."""
    lost = [index for index in old.indexes if current.index_numbered(index.number) is None]
    keys = [record_key(current, one) for one in lost if REPLACEMENT not in one.name and COMPANION not in one.name]
    return not keys or None not in (yield from read_rows(keys)).values()
