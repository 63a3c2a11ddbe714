"""Compares values under the collation of the running query, which `collation.scopes` has made current.

Code that compiles or evaluates a query uses these functions. Those of `order` ignore collations, as stored keys do.
"""

from collections.abc import Callable, Collection
from contextvars import ContextVar
from typing import Any, Final

from zkv.documents.meter import each
from zkv.documents.values import order
from zkv.documents.values.order import SortKey

Fold = Callable[[Any], Any]  # gives the value with a key in place of each string

FOLD: Final[ContextVar[Fold | None]] = ContextVar("fold", default=None)  # None: strings compare by their bytes


def sort_key(value: object) -> SortKey:
    """Return a key that compares as the value does under the current collation."""
    fold = FOLD.get()
    return order.sort_key(value if fold is None else fold(value))


def sort_keys(values: Collection[Any]) -> tuple[SortKey, ...]:
    """Return the sort key of each value under the current collation."""
    return order.sort_keys(_folded(values))


def in_order[T](values: Collection[T], by: Collection[Any], *, reverse: bool = False) -> list[T]:
    """Return `values` sorted by the corresponding items of `by`, under the current collation."""
    return order.in_order(values, _folded(by), reverse=reverse)


def _folded(values: Collection[Any]) -> Collection[Any]:
    fold = FOLD.get()
    return values if fold is None else list(map(fold, each(values)))
