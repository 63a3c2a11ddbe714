"""Builds a guard index for the first query that needs it: see `indexes.guard_indexes`."""

from zkv.documents.errors import DocumentError
from zkv.documents.store.catalogue.forms import Form
from zkv.documents.store.catalogue.state import StoreState, attempts
from zkv.documents.store.index_builds.builds import await_build, begin_build
from zkv.documents.store.indexes.guard_indexes import GUARD_INDEXES_MAX
from zkv.documents.store.indexes.specs import numbered
from zkv.documents.store.layout.collection import GUARD_FIELDS, Index, Namespace
from zkv.documents.store.layout.requests import Steps
from zkv.errors import AccessDeniedError, OutOfDiskSpace, QuotaExceeded, ZkvError


def build_guard_index(state: StoreState, namespace: Namespace, index: Index) -> Steps[bool]:
    """Build the index, or wait for its build. Returns False if this client cannot get it."""
    try:
        return (yield from _build(state, namespace, index))
    except (AccessDeniedError, DocumentError, OutOfDiskSpace, QuotaExceeded):
        return False
    except ZkvError as error:
        raise error.with_effect("none") from error.__cause__  # no document was written


def build_postponed(state: StoreState, namespace: Namespace, form: Form) -> Steps[None]:
    """Try to build each index of `Form.postponed`."""
    postponed, form.postponed = form.postponed, {}
    for key, index in list(postponed.items()):
        if not (yield from build_guard_index(state, namespace, index)):
            form.unbuildable.add(key)


def _build(state: StoreState, namespace: Namespace, index: Index) -> Steps[bool]:
    for _ in attempts():
        collection = yield from state.catalogue.current(namespace)
        if collection is None:
            break
        guards = {one.name: one for one in collection.indexes if one.fields == GUARD_FIELDS}
        if index.name not in guards:
            if len(guards) >= GUARD_INDEXES_MAX:
                break
            yield from begin_build(state, collection, [numbered(collection, index)])
        elif guards[index.name].is_ready:
            return True
        else:
            yield from await_build(state, collection, guards[index.name])
    return False
