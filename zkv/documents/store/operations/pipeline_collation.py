"""Runs a pipeline in its collation: that of the command, or else the default of its collection."""

from collections.abc import Callable
from functools import partial

from zkv.documents.collation import SIMPLE, Collation, effective
from zkv.documents.collation.scopes import steps_in
from zkv.documents.errors import DocumentError
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.queries.cursors import BATCH_BYTES_MAX, Cursor

Run = Callable[[StoreState], Steps[Cursor]]


def in_collation(state: StoreState, namespace: Namespace, run: Run, *, only_reads: bool) -> Steps[Cursor]:
    """Start `run` in the collation of the command, or else in the default collation of the collection.

    Its reads of other collections use the same collation, whatever their defaults are. `only_reads` says that the run
    stores nothing, and that its first batch checks the cached collection. It can then rely on the cache, which saves a
    read.
    """
    known = state.catalogue.known(namespace) if only_reads and state.collation is None else None
    again = partial(_in_current_collation, state, namespace, run)
    if known is None or known.collation is not None:
        return (yield from again())
    cursor = yield from run(state._replace(collation=SIMPLE))
    return _GuessedCursor(cursor, lambda: state.catalogue.known(namespace) is known, again)


def _in_current_collation(state: StoreState, namespace: Namespace, run: Run) -> Steps[Cursor]:
    has_default = state.collation is None and not namespace.collection.startswith("$")
    collection = (yield from state.catalogue.current(namespace)) if has_default else None
    collation = effective(state.collation, collection.collation if collection is not None else None)
    steps = run(state._replace(collation=collation or SIMPLE))
    if collation is None:
        return (yield from steps)
    return _CollatedCursor((yield from steps_in(collation, steps)), collation)


class _GuessedCursor:
    """Wraps a `Cursor` whose collation was taken from a cached collection.

    If `is_current` is False after the first batch, that batch is dropped, and `again` starts the run anew.
    """

    def __init__(self, cursor: Cursor, is_current: Callable[[], bool], again: Callable[[], Steps[Cursor]]) -> None:
        self._cursor = cursor
        self._is_current = is_current
        self._again = again
        self._is_checked = False

    @property
    def is_exhausted(self) -> bool:
        """Whether the cursor has returned all of its results."""
        return self._cursor.is_exhausted

    def next_batch(self, count: int, byte_limit: int = BATCH_BYTES_MAX) -> Steps[list[bytes]]:
        """Return the next results. If the first batch shows that the cached collection was old, start over."""
        if not self._is_checked:
            batch = yield from self._first_batch(count, byte_limit)
            if batch is None:
                self._cursor = yield from self._again()
            self._is_checked = True
            if batch is not None:
                return batch
        return (yield from self._cursor.next_batch(count, byte_limit))

    def _first_batch(self, count: int, byte_limit: int) -> Steps[list[bytes] | None]:
        try:
            batch = yield from self._cursor.next_batch(count, byte_limit)
        except DocumentError:
            if self._is_current():
                raise
            return None
        return batch if self._is_current() else None


class _CollatedCursor:
    """Wraps a `Cursor`, and computes each of its batches with `collation` in force."""

    def __init__(self, cursor: Cursor, collation: Collation) -> None:
        self._cursor = cursor
        self._collation = collation

    @property
    def is_exhausted(self) -> bool:
        """Whether the cursor has returned all of its results."""
        return self._cursor.is_exhausted

    def next_batch(self, count: int, byte_limit: int = BATCH_BYTES_MAX) -> Steps[list[bytes]]:
        """Return the next results of the wrapped cursor, computed in the collation."""
        return steps_in(self._collation, self._batch(count, byte_limit))

    def _batch(self, count: int, byte_limit: int) -> Steps[list[bytes]]:
        return (yield from self._cursor.next_batch(count, byte_limit))  # which can compute before its first step
