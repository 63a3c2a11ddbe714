"""Which values the documents that a filter finds can have: the basis for the choice of an index."""

from collections.abc import Callable, Mapping
from typing import Any

from bson import Regex

from zkv.documents import limits
from zkv.documents.meter import each
from zkv.documents.query.comparisons import RANGES
from zkv.documents.query.conditions import is_operators, regex_of
from zkv.documents.query.intervals import OF_TYPE, Interval, intersection, point, union
from zkv.documents.query.patterns import literal_prefix
from zkv.documents.values import MISSING, sort_key
from zkv.documents.values.order import NAN, STRING
from zkv.documents.values.paths import place

Ranges = dict[str, list[Interval]]
Combine = Callable[[list[Interval], list[Interval]], list[Interval]]

_LIMITS_OF_TYPES = frozenset(sort_key(end) for whole in OF_TYPE.values() for end in whole[:2])
_LAST_CHARACTER = "\U0010ffff"


def intervals(spec: Mapping[str, Any], *, has_arrays: bool = True) -> Ranges:
    """Return by path the intervals of `index_values` in which each document that matches has a value.

    Paths that the filter does not limit are left out. An array can satisfy two conditions by two elements, so of these
    only one limits the path, unless no document has an array there (`has_arrays=False`).
    """
    return _of_filter(spec, _narrower if has_arrays else intersection)


def _of_filter(spec: Mapping[str, Any], combine: Combine) -> Ranges:
    found: Ranges = {}
    for name, value in each(spec.items()):
        if name == "$and":
            parts = [_of_filter(item, combine) for item in value]
        elif name == "$or":
            parts = [_of_any([_of_filter(item, combine) for item in value])]
        elif name.startswith("$") or _names_place(name):
            continue
        else:
            parts = _of_field(name, value, combine)
        for part in parts:
            _merge(found, part, combine)
    return found


def _names_place(path: str) -> bool:
    """A filter takes a number as a place in an array and as a field, an index only as one of them."""
    return any(place(part) is not None for part in path.split("."))


def _merge(found: Ranges, part: Ranges, combine: Combine) -> None:
    for path, ranges in part.items():
        found[path] = combine(found[path], ranges) if path in found else ranges


def _of_any(branches: list[Ranges]) -> Ranges:
    """Only a path that each branch limits is limited."""
    paths = [path for path in branches[0] if all(path in branch for branch in each(branches))]
    return {path: union(interval for branch in branches for interval in branch[path]) for path in paths}


def _narrower(some: list[Interval], others: list[Interval]) -> list[Interval]:
    return min(some, others, key=_width)


def _width(ranges: list[Interval]) -> tuple[bool, int, int]:
    """Prefer single values, then ranges with two ends that the filter names."""
    are_points = all(sort_key(interval.low) == sort_key(interval.high) for interval in each(ranges))
    open_ends = sum(sort_key(end) in _LIMITS_OF_TYPES for interval in each(ranges) for end in interval[:2])
    return not are_points, open_ends, len(ranges)


def _of_field(path: str, value: Any, combine: Combine) -> list[Ranges]:
    if isinstance(value, Regex):
        return [{path: _matching(value)}]
    if not is_operators(value):
        return [{path: _equal(value)}]
    found: list[Ranges] = []
    for name, operand in value.items():
        if name == "$elemMatch":
            found += _of_element(path, operand)
        elif name == "$all":
            found += [part for item in each(operand) for part in _of_field(path, item, combine)]
        else:
            ranges = _of_operator(name, operand, value)
            found += [] if ranges is None else [{path: ranges}]
    return found


def _of_operator(name: str, operand: Any, operators: Mapping[str, Any]) -> list[Interval] | None:
    if name == "$eq":
        return _equal(operand)
    if name == "$in":
        return union(item for value in each(operand) for item in _equal_or_matching(value))
    if name in RANGES:
        return _compared(name, operand)
    if name == "$regex":
        return _matching(regex_of(operand, operators))
    if name == "$exists" and not operand:
        return [point(None)]
    return None


def _equal_or_matching(value: Any) -> list[Interval]:
    return _matching(value) if isinstance(value, Regex) else _equal(value)


def _equal(value: Any) -> list[Interval]:
    """An index has the elements of an array, each by itself; an empty array counts as missing."""
    if not isinstance(value, list):
        return [point(value)]
    return union([point(value), point(value[0] if value else MISSING)])


def _compared(name: str, operand: Any) -> list[Interval] | None:
    rank, key = sort_key(operand)
    includes = name in ("$gte", "$lte")
    if operand is None or key is NAN:
        return [point(operand)] if includes else []
    whole = OF_TYPE.get(rank)
    if whole is None:
        return None
    if name in ("$gt", "$gte"):
        return [whole._replace(low=operand, includes_low=includes)]
    return [whole._replace(high=operand, includes_high=includes)]


def _matching(regex: Regex[Any]) -> list[Interval]:
    """Return the strings that can match, and the regular expression itself."""
    prefix = literal_prefix(regex)
    strings = OF_TYPE[STRING]
    if prefix:
        following = prefix.rstrip(_LAST_CHARACTER)
        high = following[:-1] + _next(following[-1]) if following else strings.high
        strings = Interval(prefix, high, includes_high=False)
    return [strings, point(regex)]


def _next(character: str) -> str:
    return "\ue000" if character == "\ud7ff" else chr(ord(character) + 1)  # no character is between these


def _of_element(path: str, operand: Mapping[str, Any]) -> list[Ranges]:
    """One element satisfies all conditions, so each of them limits the path.

    An array in an array is one value of an index, so conditions on its elements do not.
    """
    if is_operators(operand):
        own = {name: value for name, value in operand.items() if name not in ("$elemMatch", "$all")}
        is_limited = own and next(iter(operand)) not in ("$and", "$or", "$nor")
        found = _of_field(path, own, intersection) if is_limited else []
        merged: Ranges = {}
        for part in found:
            _merge(merged, part, intersection)
        return [merged]
    inner = _of_filter(operand, _narrower)
    if len(path) * len(inner) > limits.STRING_BYTES_MAX:
        return []
    return [{f"{path}.{name}": ranges for name, ranges in inner.items()}]
