"""Builds guard indexes, at the latest for the first query that needs them: see `indexes.guard_indexes`."""

from collections.abc import Sequence
from typing import Final

from zkv.documents.errors import DocumentError
from zkv.documents.store.catalogue.forms import Form
from zkv.documents.store.catalogue.state import StoreState, attempts
from zkv.documents.store.index_builds.builds import await_build, begin_build, remove
from zkv.documents.store.index_builds.declarations import has_documents
from zkv.documents.store.indexes.guard_indexes import GUARD_INDEXES_MAX
from zkv.documents.store.indexes.specs import numbered
from zkv.documents.store.layout.collection import GUARD_FIELDS, Collection, Index, Namespace
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.planning.other_forms import usual_guard_indexes
from zkv.errors import AccessDeniedError, OutOfDiskSpace, QuotaExceeded, ZkvError

_USUAL_MAX: Final = GUARD_INDEXES_MAX // 2  # the rest is for queries, and for another release
_MANY_DOCUMENTS: Final = 200  # no write waits until so many are indexed for other callers
_UNASKED: Final = "unasked "  # before the name in a key of `Form.postponed`: no query has needed this index yet


def build_guard_index(state: StoreState, namespace: Namespace, *indexes: Index) -> Steps[bool]:
    """Build the indexes, or wait for their build. Returns False if this client cannot get all of them."""
    try:
        return (yield from _build(state, namespace, indexes))
    except (AccessDeniedError, DocumentError, OutOfDiskSpace, QuotaExceeded):
        return False
    except ZkvError as error:
        raise error.with_effect("none") from error.__cause__  # no document was written


def postpone_usual(form: Form, collection: Collection) -> None:
    """Add the missing guard indexes of usual queries to `Form.postponed`. A read-only user cannot build them."""
    existing = _guards_of(collection)
    for index in usual_guard_indexes(form, collection)[:_USUAL_MAX]:
        key = (collection.id, _UNASKED + index.name)
        if index.name not in existing and key not in form.unbuildable:
            form.postponed[key] = index


def build_postponed(state: StoreState, namespace: Namespace, form: Form) -> Steps[None]:
    """Try to build each index of `Form.postponed`. In a large collection, build only those that queries lacked."""
    postponed, form.postponed = dict(form.postponed), {}
    if unasked := {key for key in postponed if key[1].startswith(_UNASKED)}:
        collection = yield from state.catalogue.current(namespace)
        if collection is not None and (yield from has_documents(state, collection, {}, _MANY_DOCUMENTS)):
            form.unbuildable.update(unasked)
            postponed = {key: one for key, one in postponed.items() if key not in unasked}
    indexes = {one.name: one for one in postponed.values()}
    if indexes and not (yield from build_guard_index(state, namespace, *indexes.values())):
        form.unbuildable.update(postponed)


def renew_guard_indexes(state: StoreState, namespace: Namespace, forms: Sequence[Form], *, prune: bool) -> Steps[None]:
    """Build the usual guard indexes of these forms. With `prune`, or to make room, first drop the others."""
    for _ in attempts():
        collection = yield from state.catalogue.current(namespace)
        if collection is None:
            return
        usual = {one.name: one for form in forms for one in usual_guard_indexes(form, collection)}
        others = [one for one in _guards_of(collection).values() if one.name not in usual and one.is_ready]
        must_drop = others and (prune or len(usual) + len(others) > GUARD_INDEXES_MAX)
        if not must_drop or (yield from remove(state, collection, others, [])):
            yield from build_guard_index(state, namespace, *usual.values())
            return


def _guards_of(collection: Collection) -> dict[str, Index]:
    return {one.name: one for one in collection.indexes if one.fields == GUARD_FIELDS}


def _build(state: StoreState, namespace: Namespace, indexes: Sequence[Index]) -> Steps[bool]:
    for _ in attempts():
        collection = yield from state.catalogue.current(namespace)
        if collection is None:
            break
        guards, first = _guards_of(collection), collection.next_index
        missing = [one for one in indexes if one.name not in guards]
        unready = [guards[one.name] for one in indexes if one.name in guards and not guards[one.name].is_ready]
        if added := missing[: GUARD_INDEXES_MAX - len(guards)]:
            added = [numbered(collection._replace(next_index=at), one) for at, one in enumerate(added, first)]
            yield from begin_build(state, collection, [one._replace(build=first) for one in added])
        elif unready:
            yield from await_build(state, collection, unready[0])
        else:
            return not missing
    return False
