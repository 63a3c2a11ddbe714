"""Background work: finishes or cleans up the commands of clients that have stopped.

Any number of clients can do this at once. An error in one collection is raised only after all other collections were
handled. A job with a `rotation` covers only the next collections of that, and otherwise all.
"""

from collections.abc import Sequence

from zkv.core.formats.documents import RIGHTS_PROBE
from zkv.documents.store.catalogue import garbage
from zkv.documents.store.catalogue.catalogue import read_rows
from zkv.documents.store.catalogue.garbage import discard_abandoned_pieces
from zkv.documents.store.catalogue.rotation import Rotation
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.index_builds import builds, rebuilds
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.collection import Collection, index_row_keys, with_indexes
from zkv.documents.store.layout.parallel import OF_MALFORMED_ROWS, each
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.operations.database_drops import finish_database_drops
from zkv.documents.store.operations.out_and_merge import drop_abandoned_outputs
from zkv.errors import AccessDeniedError, ZkvError


def finish_builds(state: StoreState, rotation: Rotation | None = None, *, renews: bool = True) -> Steps[None]:
    """Finish or roll back the index builds that no client works on. With `renews`, also rebuild outdated indexes."""
    names = yield from _names(state, rotation)
    chosen: list[Collection] = []
    for start in range(0, len(names), limits.READ_ROWS):
        chosen += yield from _with_builds(names[start : start + limits.READ_ROWS], renews=renews)
    yield from each([_build(state, listed, renews=renews) for listed in chosen])


def collect_garbage(state: StoreState, rotation: Rotation | None = None) -> Steps[None]:
    """Finish drops of databases, roll back abandoned `$out` stages and writes, and delete all that was dropped."""
    outputs = drop_abandoned_outputs(state, _names(state, rotation))
    abandoned = [finish_database_drops(state), outputs, discard_abandoned_pieces(state)]
    yield from each([*abandoned, garbage.collect_garbage()])


def collect_permitted_garbage(state: StoreState, database: str) -> Steps[None]:
    """Run `collect_garbage`, or the part of it that a right on this database permits."""
    try:
        yield from read_rows([RIGHTS_PROBE])
        yield from collect_garbage(state)
    except AccessDeniedError:
        outputs = drop_abandoned_outputs(state, state.catalogue.all_names(database))
        yield from each([outputs, garbage.collect_own_garbage(state)])


def _names(state: StoreState, rotation: Rotation | None) -> Steps[list[Collection]]:
    return state.catalogue.all_names() if rotation is None else rotation.next_names()


def _has_builds(collection: Collection, *, renews: bool) -> Steps[bool]:
    if not all(index.is_ready for index in collection.indexes):
        return True
    return renews and bool((yield from rebuilds.outdated(collection)))


def _build(state: StoreState, listed: Collection, *, renews: bool) -> Steps[None]:
    collection = yield from state.catalogue.without_view(listed.namespace)
    if collection is not None:
        yield from builds.finish_builds(state, collection)
        if renews:
            yield from rebuilds.renew(state, collection)


def _with_builds(names: Sequence[Collection], *, renews: bool) -> Steps[list[Collection]]:
    """Select the collections that have builds, by one read of their index rows. If that read fails, select all."""
    keys = index_row_keys([collection.roots[0] for collection in names])
    found: list[Collection] = []
    try:
        rows = yield from read_rows(keys)
        for one, key in zip(names, keys, strict=True):
            if (row := rows[key]) and (yield from _has_builds(with_indexes(one, row.value, ()), renews=renews)):
                found.append(one)
    except (ZkvError, *OF_MALFORMED_ROWS):
        return list(names)
    return found
