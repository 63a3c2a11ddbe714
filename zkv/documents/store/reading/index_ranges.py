"""Which keys of an index a filter needs, and whether the index has the order of a query."""

from collections.abc import Mapping, Sequence
from datetime import datetime
from itertools import product
from typing import Any, Final, NamedTuple

from bson import ObjectId

from zkv.documents.meter import each
from zkv.documents.query import Interval, intervals
from zkv.documents.store import limits
from zkv.documents.store.collection import Index
from zkv.documents.store.indexes.entries import HASH_BYTES, VALUES_BYTES_MAX
from zkv.documents.store.reading.sources import KeyRange
from zkv.documents.values import sort_key

Ranges = Mapping[str, Sequence[Interval]]

_AFTER: Final = b"\xff"  # more than the first byte of an encoded value
_KEPT_BYTES: Final = VALUES_BYTES_MAX - HASH_BYTES
_PLAIN_LENGTH_MAX: Final = _KEPT_BYTES // 4
_COMPARISONS: Final = frozenset(("$eq", "$gt", "$gte", "$lt", "$lte", "$in"))

_LOST_TYPES = ("undefined", 6, "dbPointer", 12, "symbol", 14)


class IndexUse(NamedTuple):
    """How an index serves a query.

    `points`: its first fields that have single values; `is_limited`: the next field has a range. `order` 1 or -1: the
    entries are in the order of the query, forwards or backwards; 0: they are not. `is_exact`: each entry matches.
    """

    by: Index
    ranges: tuple[KeyRange, ...]
    points: int
    is_limited: bool
    order: int = 0
    is_exact: bool = False


def use_index(index: Index, spec: Mapping[str, Any], sort: Mapping[str, Any]) -> IndexUse | None:
    """How the index serves the query; None if it lacks documents that can match."""
    if index.kind:
        return None
    ranges: Ranges = intervals(spec, has_arrays=index.is_multikey)
    if not _has_all(index, spec, ranges):
        return None
    points: list[Sequence[Interval]] = []
    last: Sequence[Interval] | None = None
    for place, (path, _) in enumerate(index.fields):
        found = ranges.get(path)
        if found is None or (index.is_multikey and _shares_array(index, place)):
            break
        if not all(map(_is_point, each(found))):
            last = found if not points or _count([*points, found]) <= limits.RANGES_MAX else None
            break
        points.append(found)
        if _count(points) > limits.RANGES_MAX:
            points.pop()
            break
    key_ranges = _key_ranges(index, points, last)
    single = {path for (path, _), found in zip(index.fields, points, strict=False) if len(found) == 1}
    return IndexUse(
        index,
        key_ranges,
        len(points),
        last is not None,
        0 if index.is_multikey else order_of(index, sort, single),
        all(len(one.high) < _KEPT_BYTES for one in key_ranges)
        and _is_exact(index, spec, {path for path, _ in index.fields[: len(points) + (last is not None)]}),
    )


def has_all(index: Index, spec: Mapping[str, Any]) -> bool:
    """Whether the index has every document that can match the filter."""
    return _has_all(index, spec, intervals(spec))


def order_of(index: Index, sort: Mapping[str, Any], single: set[str]) -> int:
    """1 or -1 if the entries are in this order, forwards or backwards, else 0. `single`: fields with one value."""
    wanted = [(path, direction) for path, direction in sort.items() if path not in single]
    fields = [(path, -1 if is_descending else 1) for path, is_descending in index.fields if path not in single]
    if not index.is_unique:
        fields.append(("_id", 1))  # equal entries are in the order of `_id`
    if not wanted or len(wanted) > len(fields):
        return 0 if wanted or not sort else 1
    directions = {
        direction * own if path == name else 0 for (path, direction), (name, own) in zip(wanted, fields, strict=False)
    }
    return directions.pop() if len(directions) == 1 and directions <= {1, -1} else 0


def _shares_array(index: Index, place: int) -> bool:
    """Whether the field can be in the same array as one before it. If two elements match, no entry has both."""
    beginning = index.fields[place][0].split(".")[0]
    return any(path.split(".")[0] == beginning for path, _ in index.fields[:place])


def _has_all(index: Index, spec: Mapping[str, Any], ranges: Ranges) -> bool:
    """Whether the index has every document that can match: a sparse or partial one lacks some."""
    if index.is_sparse and not any(_excludes_missing(ranges.get(path)) for path, _ in index.fields):
        return False
    partial = index.partial_filter
    return partial is None or all(_implies(spec, ranges, path, condition) for path, condition in partial.items())


def _implies(spec: Mapping[str, Any], ranges: Ranges, path: str, condition: Any) -> bool:
    """Whether each document that matches the query satisfies this condition of a partial index."""
    if path in spec and spec[path] == condition:
        return not _names_lost_type(condition)
    found = ranges.get(path)
    if found is None:
        return False
    if condition == {"$exists": True}:
        return _excludes_missing(found)
    if not _is_comparison(condition):
        return False
    allowed = intervals({path: condition}, has_arrays=False)[path]
    return all(any(_contains(outer, inner) for outer in each(allowed)) for inner in found)


def _names_lost_type(condition: Any) -> bool:
    """Whether the condition selects a deprecated type. An index sees such a value as one of another type."""
    named = condition.get("$type") if isinstance(condition, Mapping) else None
    return any(one in _LOST_TYPES for one in (named if isinstance(named, list) else [named]))


def _contains(outer: Interval, inner: Interval) -> bool:
    low, high = sort_key(inner.low), sort_key(inner.high)
    outer_low, outer_high = sort_key(outer.low), sort_key(outer.high)
    above = outer_low < low or (outer_low == low and (outer.includes_low or not inner.includes_low))
    return above and (high < outer_high or (high == outer_high and (outer.includes_high or not inner.includes_high)))


def _excludes_missing(found: Sequence[Interval] | None) -> bool:
    null = sort_key(None)
    return found is not None and all(sort_key(one.low) > null or sort_key(one.high) < null for one in each(found))


def _is_exact(index: Index, spec: Mapping[str, Any], used: set[str]) -> bool:
    """Whether the filter has only conditions that the ranges express completely.

    An array can satisfy several conditions by several elements, which have entries of their own.
    """
    if index.is_multikey and (len(spec) > 1 or any(isinstance(one, Mapping) and len(one) > 1 for one in spec.values())):
        return False
    return all(path in used and _is_comparison(condition) for path, condition in spec.items())


def _is_comparison(condition: Any) -> bool:
    """Whether the condition compares with plain values of which null is none."""
    if not isinstance(condition, Mapping):
        return _is_plain(condition)
    if not _COMPARISONS.issuperset(condition):
        return False
    operands = [one for name, value in condition.items() for one in (value if name == "$in" else [value])]
    return bool(condition) and all(map(_is_plain, each(operands)))


def _is_plain(value: Any) -> bool:
    """Whether an entry has the whole value, and equal entries are equal values."""
    if isinstance(value, str | bytes):
        return len(value) < _PLAIN_LENGTH_MAX
    return isinstance(value, int | float | ObjectId | datetime)


def _is_point(interval: Interval) -> bool:
    return sort_key(interval.low) == sort_key(interval.high)


def _count(points: Sequence[Sequence[Interval]]) -> int:
    count = 1
    for found in points:
        count *= len(found)
    return count


def _key_ranges(
    index: Index, points: Sequence[Sequence[Interval]], last: Sequence[Interval] | None
) -> tuple[KeyRange, ...]:
    """The ranges of keys in ascending order, without overlaps."""
    descending = [is_descending for _, is_descending in index.fields]
    parts = [
        [one.key_range(descending=is_descending)[0] for one in found]
        for found, is_descending in zip(points, descending, strict=False)
    ]
    ends = [(b"", _AFTER)]
    if last is not None:
        ends = [one.key_range(descending=descending[len(points)]) for one in each(last)]
    found = sorted(
        _shortened(b"".join(prefix) + low, b"".join(prefix) + high) for prefix in product(*parts) for low, high in ends
    )
    joined: list[KeyRange] = []
    for one in found:
        if joined and one.low < joined[-1].high:
            joined[-1] = KeyRange(joined[-1].low, max(joined[-1].high, one.high))
        else:
            joined.append(one)
    return tuple(joined)


def _shortened(low: bytes, high: bytes) -> KeyRange:
    """Long entries end with a hash, so only their beginning can be searched."""
    if len(low) <= _KEPT_BYTES and len(high) <= _KEPT_BYTES:
        return KeyRange(low, high)
    return KeyRange(low[:_KEPT_BYTES], high[:_KEPT_BYTES] + _AFTER * (HASH_BYTES + 1))
