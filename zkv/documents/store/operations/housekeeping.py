"""Background work: expires documents, and finishes or cleans up the commands of clients that have stopped.

Any number of clients can do this at once. An error in one collection is raised only after all other collections were
handled.
"""

from collections.abc import Callable, Sequence
from typing import TypeVar

from zkv.documents.store.catalogue import garbage
from zkv.documents.store.catalogue.catalogue import read_rows
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.index_builds import builds, rebuilds
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.collection import Collection, index_row_keys, with_indexes
from zkv.documents.store.layout.parallel import each
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.operations import ttl_indexes
from zkv.documents.store.operations.database_drops import finish_database_drops
from zkv.documents.store.operations.out_and_merge import drop_abandoned_outputs
from zkv.documents.store.writing.pending_pieces import discard_abandoned_pieces
from zkv.errors import ZkvError

T = TypeVar("T")


def expire(state: StoreState) -> Steps[int]:
    """Delete the expired documents of all collections. Returns their number."""
    return sum((yield from _in_collections(state, ttl_indexes.has_ttl, ttl_indexes.expire)))


def finish_builds(state: StoreState) -> Steps[None]:
    """Finish or roll back the index builds that no client works on, and renew outdated indexes."""
    yield from _in_collections(state, _has_builds, _build)


def _has_builds(collection: Collection) -> bool:
    return not all(index.is_ready for index in collection.indexes) or bool(rebuilds.outdated(collection))


def _build(state: StoreState, collection: Collection) -> Steps[None]:
    yield from builds.finish_builds(state, collection)
    yield from rebuilds.renew(state, collection)


def collect_garbage(state: StoreState) -> Steps[None]:
    """Finish drops of databases, roll back abandoned `$out` stages and writes, and delete all that was dropped."""
    abandoned = [finish_database_drops(state), drop_abandoned_outputs(state), discard_abandoned_pieces(state)]
    yield from each([*abandoned, garbage.collect_garbage()])


def _in_collections(
    state: StoreState, has_work: Callable[[Collection], bool], work: Callable[[StoreState, Collection], Steps[T]]
) -> Steps[list[T]]:
    def in_one(listed: Collection) -> Steps[list[T]]:
        collection = yield from state.catalogue.without_view(listed.namespace)
        return [(yield from work(state, collection))] if collection is not None else []

    names = yield from state.catalogue.all_names()
    chosen: list[Collection] = []
    for start in range(0, len(names), limits.READ_ROWS):
        chosen += yield from _with_work(names[start : start + limits.READ_ROWS], has_work)
    return [result for results in (yield from each([in_one(one) for one in chosen])) for result in results]


def _with_work(names: Sequence[Collection], has_work: Callable[[Collection], bool]) -> Steps[list[Collection]]:
    """Select the collections that have work, by one read of their index rows. If that read fails, select all."""
    keys = index_row_keys([collection.roots[0] for collection in names])
    try:
        rows = yield from read_rows(keys)
    except ZkvError:
        return list(names)
    found = [(collection, rows[key]) for collection, key in zip(names, keys, strict=True)]
    return [one for one, row in found if row is not None and has_work(with_indexes(one, row.value, ()))]
