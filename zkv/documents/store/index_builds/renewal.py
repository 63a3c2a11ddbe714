"""Rebuilds the indexes whose entries come from an older version of Snowball or ICU.

The new index is built beside the old one, and replaces it in one commit. No gateway has both versions, so none changes
the entries of either meanwhile: a unique index stays unique. If the build fails, the old index stays and records
the error. Only a still newer version tries again.
"""

from zkv.documents.store.catalogue.libraries import is_outdated, own_library
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.index_builds.builds import begin_build
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.collection import Collection, Index
from zkv.documents.store.layout.requests import Steps


def outdated(collection: Collection) -> list[Index]:
    """The indexes that this process can renew now."""
    return list(filter(is_outdated, collection.indexes)) if all(one.is_ready for one in collection.indexes) else []


def renew(state: StoreState, collection: Collection) -> Steps[None]:
    """Renew the outdated indexes. Raises DocumentError if a unique one has duplicates in the new version."""
    first = collection.next_index
    fresh = [index._replace(failed_renewal=()) for index in outdated(collection)]
    added = [
        index._replace(number=number, build=first, is_ready=False, is_multikey=False, library=own_library(index))
        for number, index in enumerate(fresh, first)
    ]
    if added and added[-1].number <= limits.COLLECTION_INDEXES_MAX:
        yield from begin_build(state, collection, added)
