"""Rebuilds an index that is approximate, has an older text form, or was computed by an older version of a library.

The new index is built beside the old one, and replaces it in one commit. In the first two cases, writes maintain both.
Otherwise no gateway has both versions of the library, so writes that would change the entries are refused meanwhile.
In all cases a unique index stays unique.

If the build fails, the old index stays and records the error. The rebuild is tried again only with a still newer
library, or after a `collMod`.
"""

from zkv.documents.errors import DocumentError
from zkv.documents.store.catalogue.index_library_versions import (
    awaits_form,
    failure_of,
    is_outdated,
    own_library,
)
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.index_builds.builds import begin_build
from zkv.documents.store.index_builds.text_forms import finished_for
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.collection import Collection, Index
from zkv.documents.store.layout.requests import Steps


def outdated(collection: Collection) -> Steps[list[Index]]:
    """The indexes that this process could rebuild. There are none while another build runs."""
    finished = yield from finished_for(collection.indexes)
    found = [one for one in collection.indexes if is_outdated(one) or awaits_form(one, finished)]
    return found if all(one.is_ready for one in collection.indexes) else []


def renew(state: StoreState, collection: Collection) -> Steps[None]:
    """Rebuild the `outdated` indexes, one at a time. Raises DocumentError if one fails, as for duplicate keys."""
    for number in [index.number for index in (yield from outdated(collection))]:
        current = yield from state.catalogue.follow(collection)
        old = current.index_numbered(number) if current is not None else None
        if current is None or old is None or old not in (yield from outdated(current)):
            continue
        yield from _replace(state, current, old)


def _replace(state: StoreState, collection: Collection, old: Index) -> Steps[None]:
    number, library = collection.next_index, own_library(old)
    if number > limits.COLLECTION_INDEXES_MAX:
        return
    new = old._replace(number=number, build=number, is_ready=False, is_multikey=False, library=library)
    try:
        yield from begin_build(state, collection, [new._replace(failed_renewal=())])
    except DocumentError as error:
        what = f"the index {old.name} of {collection.namespace} stays as it is: {failure_of(library, error.what)}"
        raise DocumentError(what, error.code, details=error.details) from error
