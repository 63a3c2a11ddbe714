"""Runs a pipeline in its collation: that of the command, or else the default of its collection."""

from collections.abc import Callable

from zkv.documents.collation import SIMPLE, Collation, effective
from zkv.documents.collation.scopes import steps_in
from zkv.documents.store.collection import Namespace
from zkv.documents.store.reading.cursors import BATCH_BYTES_MAX, Cursor
from zkv.documents.store.requests import Steps
from zkv.documents.store.state import StoreState


def in_collation(state: StoreState, namespace: Namespace, run: Callable[[StoreState], Steps[Cursor]]) -> Steps[Cursor]:
    """Begin the run. Its reads of other collections have the same collation, whatever their default is."""
    has_default = state.collation is None and not namespace.collection.startswith("$")
    collection = (yield from state.catalogue.current(namespace)) if has_default else None
    collation = effective(state.collation, collection.collation if collection is not None else None)
    steps = run(state._replace(collation=collation or SIMPLE))
    if collation is None:
        return (yield from steps)
    return _CollatedCursor((yield from steps_in(collation, steps)), collation)


class _CollatedCursor:
    """See Cursor."""

    def __init__(self, cursor: Cursor, collation: Collation) -> None:
        self._cursor = cursor
        self._collation = collation

    @property
    def is_exhausted(self) -> bool:
        """See Cursor."""
        return self._cursor.is_exhausted

    def next_batch(self, count: int, byte_limit: int = BATCH_BYTES_MAX) -> Steps[list[bytes]]:
        """See Cursor."""
        return steps_in(self._collation, self._batch(count, byte_limit))

    def _batch(self, count: int, byte_limit: int) -> Steps[list[bytes]]:
        return (yield from self._cursor.next_batch(count, byte_limit))  # which can compute before its first step
