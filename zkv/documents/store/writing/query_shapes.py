"""Recognizes queries that one search can serve: they are equal, apart from bounds near the present time."""

import re
from collections.abc import Callable, Mapping, Sequence
from datetime import datetime
from hashlib import blake2b
from typing import Any, Final, NamedTuple

from bson import DatetimeMS

from zkv.documents.errors import DocumentError
from zkv.documents.meter import each
from zkv.documents.query.conditions import is_operators
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.bson_codec import encode
from zkv.documents.store.reading.query_execution import Query

_WIDENS: Final = {"$lt": 1, "$lte": 1, "$gt": -1, "$gte": -1}  # the direction in which a bound matches more
# With these, the matches or their order depend on more than the fields of a document.
_UNSHARED: Final = re.compile(rb"\$(expr|where|sampleRate|text|meta|near|geoNear|natural)")


class Shape(NamedTuple):
    """A query without its bounds near the present time.

    Queries with the same `name` can share a search, unless it is empty. `times` has the width and the value of each
    such bound, by its position among all bounds. A bound with a greater width matches more.
    """

    name: bytes = b""
    times: Mapping[int, tuple[float, Any]] = {}


def shape_of(state: StoreState, query: Query) -> Shape:
    """Return the shape of a query. A time is a date, or a number of seconds or milliseconds since 1970."""
    if state.transaction is not None:
        return Shape()
    times: dict[int, tuple[float, Any]] = {}
    kinds: list[str] = []

    def without_time(operator: str, value: Any) -> Any:
        is_date = isinstance(value, datetime)
        number = int(DatetimeMS(value)) if is_date else value
        if not isinstance(number, int | float) or not _is_present(number, state.environment().now_ms):
            kinds.append("")
            return value
        times[len(kinds)] = _WIDENS[operator] * number, value
        kinds.append("date" if is_date else "number")
        return None

    try:
        spec = _with_bounds(query.filter, without_time)
        seen_as = [repr(query.collation or state.collation), id(query.form) if query.form else 0]
        content = encode({"": [spec, kinds, query.sort, query.hint, *seen_as]})
    except DocumentError, RecursionError:  # the search reports what is wrong
        return Shape()
    return Shape() if _UNSHARED.search(content) else Shape(blake2b(content, digest_size=32).digest(), times)


def widest(query: Query, shapes: Sequence[Shape]) -> Query:
    """Return the query with the widest bounds of these shapes, which have its name. It matches all that they match."""
    passed: list[str] = []

    def widened(operator: str, value: Any) -> Any:
        bounds = [shape.times[len(passed)] for shape in shapes if len(passed) in shape.times]
        passed.append(operator)
        return max(bounds, key=lambda bound: bound[0])[1] if bounds else value

    return query._replace(filter=_with_bounds(query.filter, widened))


def _is_present(number: int | float, now_ms: int) -> bool:
    return min(abs(number - now_ms), abs(number * 1_000 - now_ms)) <= limits.PRESENT_TIME_MS


def _with_bounds(spec: Any, change: Callable[[str, Any], Any]) -> Any:
    """Copy a filter with `change(operator, value)` for each bound on a field, except under a negation."""
    if not isinstance(spec, dict):
        return spec
    copy = dict(spec)
    for path, test in each(spec.items()):
        if path in ("$and", "$or") and isinstance(test, list):
            copy[path] = [_with_bounds(part, change) for part in test]
        elif is_operators(test) and not path.startswith("$"):
            copy[path] = {name: change(name, value) if name in _WIDENS else value for name, value in test.items()}
    return copy
