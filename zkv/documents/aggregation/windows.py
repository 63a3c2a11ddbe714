"""Computes the windows of `$setWindowFields`: the range of neighbouring documents that each result covers."""

import bisect
import datetime
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

from zkv.documents.aggregation.stage import Context, Document
from zkv.documents.errors import Code, DocumentError
from zkv.documents.expressions import Evaluate
from zkv.documents.expressions.date_arithmetic import add_units, time_unit
from zkv.documents.meter import Hold, each
from zkv.documents.scalars.dates import date_ms, is_date
from zkv.documents.scalars.numbers import DECIMAL_CONTEXT, Number, is_number, to_decimal, to_double, to_integer
from zkv.documents.scalars.sizes import (
    size_of,
)
from zkv.documents.scalars.types import shown, type_name
from zkv.documents.values.order import SortKey, decimal_key, number_key, sort_key
from zkv.limits import WORK_BYTES_MAX

Window = Callable[[int], tuple[int, int]]  # from the place of a document to the places in its window: start, end


CURRENT = "current"  # the document itself, without others of the same value


class Partition(NamedTuple):
    """The documents of one partition in order, with their sort keys. `hold` counts what is computed for them."""

    documents: list[Document]
    keys: list[Any]
    hold: Hold

    def values(self, evaluate: Evaluate, context: Context) -> list[Any]:
        """Return the value of an expression for each document, and charge the memory of the values to `hold`."""
        found = []
        for document in self.documents:
            found.append(evaluate(document, context.variables))
            self.hold.add(size_of(found[-1], most_in_memory=WORK_BYTES_MAX).in_memory)
        return found


class Bounds(NamedTuple):
    """A compiled `window`. `lower` and `upper` are distances from the current document, or None for unbounded.

    They count documents. If `sort_path` is set, they are differences of that field's value instead, in `unit` for
    dates.
    """

    lower: Any = None
    upper: Any = None
    sort_path: str | None = None  # of a window by values
    unit: str | None = None

    def window(self, partition: Partition) -> Window:
        """Return a function from a document's index in the partition to the start and exclusive end of its window."""
        if self.sort_path is not None:
            return self._by_value(partition.documents, self.sort_path)
        count = len(partition.documents)

        def places(place: int) -> tuple[int, int]:
            start = 0 if self.lower is None else min(max(place + self.lower, 0), count)
            end = count if self.upper is None else min(max(place + self.upper + 1, 0), count)
            return start, end

        return places

    def _by_value(self, documents: list[Document], path: str) -> Window:
        points = [_point(document.get(path), self.unit) for document in each(documents)]
        keys = [sort_key(point) for point in each(points)]

        def places(place: int) -> tuple[int, int]:
            start, end = 0, len(points)
            if self.lower is not None:
                start = place
            if self.upper is not None:
                end = place + 1
            if self.lower not in (None, CURRENT):
                start = bisect.bisect_left(keys, self._moved(points[place], self.lower))
            if self.upper not in (None, CURRENT):
                end = bisect.bisect_right(keys, self._moved(points[place], self.upper))
            return start, end

        return places

    def _moved(self, point: Any, distance: Number) -> SortKey:
        """Return the sort key of `point + distance`. With a `unit`, the point is a date and the distance counts units.

        As in MongoDB, a sum of numbers is a double only if the point is one.
        """
        if self.unit is not None:
            return sort_key(add_units(point, self.unit, to_integer(distance) or 0, datetime.UTC))
        if isinstance(point, float):
            return number_key(point + to_double(distance))
        return decimal_key(DECIMAL_CONTEXT.add(to_decimal(point), to_decimal(distance)))


def _point(value: Any, unit: str | None) -> Any:
    if unit is None and is_number(value):
        return value
    if unit is not None and is_date(value):
        return date_ms(value) or 0
    kind = "a number" if unit is None else "a date"
    message = f"Invalid range: Expected the sortBy field to be {kind}, but it was {type_name(value)}"
    raise DocumentError(message, 5429513 if unit is not None else 5429413 if is_date(value) else 5429414)


def compile_bounds(spec: Any, sort: Mapping[str, Any]) -> Bounds:
    """Check the `window` option of an output field against the `sortBy` in `sort`, and return its Bounds."""
    if not isinstance(spec, Mapping):
        raise DocumentError("'window' field must be an object", Code.FailedToParse)
    if not spec:
        return Bounds()
    if "documents" in spec and ("range" in spec or "unit" in spec):
        message = "Window bounds can specify either 'documents' or 'unit', not both."
        raise DocumentError(message, Code.FailedToParse)
    unknown = next((name for name in spec if name not in ("documents", "range", "unit")), None)
    if unknown is not None:
        raise DocumentError(
            f"'window' field that must be 'documents', 'range' or 'unit': {unknown}", Code.FailedToParse
        )
    kind = "documents" if "documents" in spec else "range"
    bounds = spec.get(kind)
    if not isinstance(bounds, list) or len(bounds) != 2:
        message = f"Window bounds must be a 2-element array: {kind}: {shown(bounds)}"
        raise DocumentError(message, Code.FailedToParse)
    lower, upper = (_bound(bound, is_place=kind == "documents") for bound in bounds)
    if lower is not None and upper is not None and _distance(lower) > _distance(upper):
        raise DocumentError(f"Lower bound must not exceed upper bound: {shown(bounds)}", 5339900)
    if kind == "documents":
        if not sort and (lower, upper) != (None, None):
            raise DocumentError("Document-based bounds require a sortBy", 5339901)
        return Bounds(lower, upper)
    if len(sort) != 1:
        raise DocumentError("Range-based bounds require sortBy a single field", 5339902)
    ((path, direction),) = sort.items()
    if direction != 1 or "." in path:
        raise DocumentError("Range-based bounds require an ascending sortBy of a top-level field", 8947401)
    if "unit" not in spec:
        return Bounds(lower, upper, path)
    if any(is_number(bound) and to_integer(bound) is None for bound in (lower, upper)):
        raise DocumentError("With 'unit', range-based bounds must be an integer", Code.FailedToParse)
    return Bounds(lower, upper, path, time_unit("$setWindowFields", spec["unit"]))


def _distance(bound: Any) -> SortKey:
    return sort_key(0 if bound == CURRENT else bound)


def _bound(value: Any, *, is_place: bool) -> Any:
    if value == "unbounded":
        return None
    if value == CURRENT:
        return 0 if is_place else CURRENT
    if not is_number(value) or (is_place and to_integer(value) is None):
        raise DocumentError("Window bounds must be 'unbounded', 'current', or a number.", Code.FailedToParse)
    return to_integer(value) if is_place else value
