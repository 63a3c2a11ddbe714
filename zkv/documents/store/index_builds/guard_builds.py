"""Builds guard indexes: see `indexes.guard_indexes`.

A request builds them only in a small collection. In a large one, a query runs without its guard index, and leaves a
record of it. A migration builds the usual guard indexes and the recorded ones.
"""

from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from zkv.core.shard.commands import Delete, Put
from zkv.documents.errors import DocumentError
from zkv.documents.store.caches.known_declarations import WantedGuard
from zkv.documents.store.catalogue.catalogue import check, rows_with_prefix
from zkv.documents.store.catalogue.forms import Form
from zkv.documents.store.catalogue.state import StoreState, attempts
from zkv.documents.store.index_builds.builds import add_to_empty, await_build, begin_build, remove
from zkv.documents.store.index_builds.declarations import has_documents
from zkv.documents.store.indexes.guard_indexes import FURTHER_GUARD_INDEXES_MAX, GUARD_PREFIX, guard_index
from zkv.documents.store.indexes.specs import numbered
from zkv.documents.store.layout import requests
from zkv.documents.store.layout.collection import GUARD_FIELDS, Collection, Index, Namespace
from zkv.documents.store.layout.keys import DECLARED
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.planning.other_forms import usual_guard_indexes
from zkv.errors import AccessDeniedError, NoSuchTenant, NotServing, OutOfDiskSpace, QuotaExceeded, ZkvError

_MANY_DOCUMENTS: Final = 200  # no request waits until so many are indexed
_UNASKED: Final = "unasked "  # before the name in a key of `Form.postponed`: no query has needed this index yet
_LACKED: Final = DECLARED + b"guard "  # before the name in the key of a record; its value is the deviation's path
_CANNOT_WRITE: Final = (AccessDeniedError, DocumentError, NoSuchTenant, NotServing, OutOfDiskSpace, QuotaExceeded)


def build_guard_index(
    state: StoreState, namespace: Namespace, form: Form, wanted: Sequence[WantedGuard]
) -> Steps[bool]:
    """Build the indexes for a request, unless the collection is large. Returns False if it must go on without one."""
    try:
        collection = yield from state.catalogue.current(namespace)
        if collection is None:
            return False
        if {one.guard.name for one in wanted} <= {one.name for one in collection.indexes if one.is_ready}:
            return True
        if not (yield from has_documents(state, collection, {}, _MANY_DOCUMENTS)):
            indexes = list({one.guard.name: one.guard for one in wanted}.values())
            most = len(usual_guard_indexes(form, collection)) + FURTHER_GUARD_INDEXES_MAX
            return (yield from _build(state, namespace, indexes, most))
        yield from _record_lack(state, collection, form, wanted)
    except _CANNOT_WRITE:
        pass
    except ZkvError as error:
        raise error.with_effect("none") from error.__cause__  # no document was written
    return False


def postpone_usual(form: Form, collection: Collection) -> None:
    """Add the missing guard indexes of usual queries to `Form.postponed`. A read-only user cannot build them."""
    existing = _guards_of(collection)
    for index in usual_guard_indexes(form, collection):
        key = (collection.id, _UNASKED + index.name)
        if index.name not in existing and key not in form.unbuildable:
            form.postponed[key] = WantedGuard(index)


def add_usual_to_empty(state: StoreState, namespace: Namespace, form: Form) -> Steps[None]:
    """Add the guard indexes of usual queries to a collection that this transaction has just created."""
    collection = yield from state.catalogue.find(namespace)
    if collection is not None and (usual := usual_guard_indexes(form, collection)):
        yield from add_to_empty(state, collection, usual)


def build_postponed(state: StoreState, namespace: Namespace, form: Form) -> Steps[None]:
    """Try to build each index of `Form.postponed`."""
    postponed, form.postponed = dict(form.postponed), {}
    if postponed and not (yield from build_guard_index(state, namespace, form, list(postponed.values()))):
        form.unbuildable.update(postponed)


def renew_guard_indexes(state: StoreState, namespace: Namespace, forms: Sequence[Form], *, prune: bool) -> Steps[None]:
    """Build the guard indexes that these forms need. With `prune`, or to make room, first drop the others."""
    for _ in attempts():
        collection = yield from state.catalogue.current(namespace)
        if collection is None:
            return
        needed = {one.name: one for form in forms for one in usual_guard_indexes(form, collection)}
        most = len(needed) + FURTHER_GUARD_INDEXES_MAX
        needed |= yield from _recorded(collection, forms, prune=prune)
        others = [one for one in _guards_of(collection).values() if one.name not in needed and one.is_ready]
        must_drop = others and (prune or len(needed) + len(others) > most)
        if not must_drop or (yield from remove(state, collection, others, [])):
            with suppress(*_CANNOT_WRITE):
                yield from _build(state, namespace, list(needed.values()), most)
            return


def _record_lack(state: StoreState, collection: Collection, form: Form, wanted: Sequence[WantedGuard]) -> Steps[None]:
    """Tell the user and the next migration what queries lack, once for a client. This fails no open transaction."""
    known = state.known_declarations(collection).lacked_guards
    new = {one.guard.name: one.path for one in wanted if one.path is not None and one.guard.name not in known}
    if new and not known:
        form.report_lack()
    known.update(new)
    if new:
        puts = [Put(collection.prefixes[0] + _LACKED + name.encode(), path.encode()) for name, path in new.items()]
        yield from requests.written([check(collection, 0), *puts])


def _recorded(collection: Collection, forms: Sequence[Form], *, prune: bool) -> Steps[dict[str, Index]]:
    """Return the recorded guard indexes that one of the forms defines. With `prune`, delete the other records."""
    prefix = collection.prefixes[0] + _LACKED
    found: dict[str, Index] = {}
    for key, _, value in (yield from rows_with_prefix(prefix)):
        name, path = key.removeprefix(prefix).decode(errors="replace"), value.decode(errors="replace")
        if not name.startswith(GUARD_PREFIX):  # the fingerprint of a declared index can begin so too
            continue
        selectors = [selector for form in forms for selector in map(form.selector, form.deviations(path)) if selector]
        defined = [guard_index(one, is_global=path in collection.placement) for one in selectors]
        found |= {one.name: one for one in defined if one.name == name}
        if prune and name not in found:
            yield from requests.written([Delete(key)])
    return found


def _guards_of(collection: Collection) -> dict[str, Index]:
    return {one.name: one for one in collection.indexes if one.fields == GUARD_FIELDS}


def _build(state: StoreState, namespace: Namespace, indexes: Sequence[Index], most: int) -> Steps[bool]:
    """Build the indexes, until the collection has `most` guard indexes. Returns whether it has them all."""
    for _ in attempts():
        collection = yield from state.catalogue.current(namespace)
        if collection is None:
            break
        guards, first = _guards_of(collection), collection.next_index
        missing = [one for one in indexes if one.name not in guards]
        unready = [guards[one.name] for one in indexes if one.name in guards and not guards[one.name].is_ready]
        if added := missing[: max(0, most - len(guards))]:
            added = [numbered(collection._replace(next_index=at), one) for at, one in enumerate(added, first)]
            yield from begin_build(state, collection, [one._replace(build=first) for one in added])
        elif unready:
            yield from await_build(state, collection, unready[0])
        else:
            return not missing
    return False
