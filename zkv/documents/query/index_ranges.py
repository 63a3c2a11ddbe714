"""Derives from a filter the intervals of values that an index must search. The planner chooses an index by them."""

from collections.abc import Callable, Mapping, Sequence
from functools import reduce
from typing import Any, Final

from bson import MaxKey, MinKey, Regex

from zkv.documents import limits
from zkv.documents.expressions import is_true
from zkv.documents.meter import each
from zkv.documents.query.comparisons import RANGES
from zkv.documents.query.conditions import conditions_in_all, is_operators, regex_of
from zkv.documents.query.expression_ranges import expression_intervals
from zkv.documents.query.interval_algebra import OF_TYPE, SCALAR_RANKS, Interval, complement, intersection, point, union
from zkv.documents.query.patterns import literal_prefix
from zkv.documents.query.value_types import type_names
from zkv.documents.values import MISSING, order, sort_key
from zkv.documents.values.order import NAN, STRING
from zkv.documents.values.paths import place

Ranges = dict[str, list[Interval]]
Combine = Callable[[list[Interval], list[Interval]], list[Interval]]

_LIMITS_OF_TYPES = frozenset(sort_key(end) for whole in OF_TYPE.values() for end in whole[:2])
_LAST_CHARACTER = "\U0010ffff"
NEGATIONS: Final = frozenset(("$ne", "$nin", "$not"))
EXCLUDED_MAX: Final = 32  # values of a negation; each gap between them costs a request
# An index has the elements of an array, and it has some deprecated types as others. So those are not listed.
_BY_TYPE_NAME: Final = {
    **dict.fromkeys(("double", "int", "long", "decimal"), OF_TYPE[order.NUMBER]._replace(low=float("nan"))),
    "null": point(None),
    "string": OF_TYPE[STRING],
    "object": OF_TYPE[order.OBJECT],
    "binData": OF_TYPE[order.BINARY],
    "objectId": OF_TYPE[order.OBJECT_ID],
    "bool": OF_TYPE[order.BOOLEAN],
    "date": OF_TYPE[order.DATE],
    "timestamp": OF_TYPE[order.TIMESTAMP],
    "regex": OF_TYPE[order.REGEX],
}
_WHOLE_TYPES: Final = frozenset(
    (sort_key(one.low), sort_key(one.high)) for name, one in _BY_TYPE_NAME.items() if name != "null"
)


def intervals(spec: Mapping[str, Any], *, has_arrays: bool = True) -> Ranges:
    """Return for each path the intervals in which every matching document has an index value.

    Paths that the filter does not restrict are left out. An array can satisfy two conditions with two different
    elements, so only the narrower condition on a path is used. If no document has an array (`has_arrays=False`), the
    conditions are intersected.
    """
    return _of_filter(spec, _narrower if has_arrays else intersection)


def is_wide(found: Sequence[Interval]) -> bool:
    """Return whether the sorted intervals begin at MinKey, end at MaxKey, or each cover a whole type.

    Such intervals, as of a negation or `$type`, often contain most documents. An empty list gives False.
    """
    if found and (type(found[0].low) is MinKey or type(found[-1].high) is MaxKey):
        return True
    return bool(found) and all((sort_key(one.low), sort_key(one.high)) in _WHOLE_TYPES for one in found)


def requires_field(path: str, condition: Any) -> bool:
    """Return whether the condition demands that the field exists, by `$exists` or `$type`.

    The result is always False for a path with a numeric part, or one that begins with `$`.
    """
    if not is_operators(condition) or path.startswith("$") or names_place(path):
        return False
    return "$type" in condition or is_true(condition.get("$exists"))


def negated(name: str, operand: Any) -> Any:
    """Return the condition that `$ne`, `$nin` or `$not` negates, such as `{$eq: 5}` for `$ne` with the operand 5."""
    return operand if name == "$not" else {"$eq" if name == "$ne" else "$in": operand}


def _of_filter(spec: Mapping[str, Any], combine: Combine) -> Ranges:
    found: Ranges = {}
    for name, value in each(spec.items()):
        if name == "$and":
            parts = [_of_filter(item, combine) for item in value]
        elif name == "$or":
            parts = [_of_any([_of_filter(item, combine) for item in value])]
        elif name == "$expr":
            parts = [{path: one} for path, one in expression_intervals(value).items() if not names_place(path)]
        elif name.startswith("$") or names_place(name):
            continue
        else:
            parts = _of_field(name, value, combine)
        for part in parts:
            _merge(found, part, combine)
    return found


def names_place(path: str) -> bool:
    """Return whether a part of the path is a number.

    A filter reads such a part both as an array index and as a field name, but an index has only one of the two.
    """
    return any(place(part) is not None for part in path.split("."))


def _merge(found: Ranges, part: Ranges, combine: Combine) -> None:
    for path, ranges in part.items():
        found[path] = combine(found[path], ranges) if path in found else ranges


def _of_any(branches: list[Ranges]) -> Ranges:
    """Combine the intervals of the branches of `$or`. A path is restricted only if every branch restricts it."""
    paths = [path for path in branches[0] if all(path in branch for branch in each(branches))]
    return {path: union(interval for branch in branches for interval in branch[path]) for path in paths}


def _narrower(some: list[Interval], others: list[Interval]) -> list[Interval]:
    return min(some, others, key=_width)


def _width(ranges: list[Interval]) -> tuple[bool, bool, int, int]:
    """Return a key that sorts the most selective intervals first: single values, then ranges with two given ends."""
    are_points = all(sort_key(interval.low) == sort_key(interval.high) for interval in each(ranges))
    open_ends = sum(sort_key(end) in _LIMITS_OF_TYPES for interval in each(ranges) for end in interval[:2])
    return not are_points, not are_points and is_wide(ranges), open_ends, len(ranges)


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
            found += [part for item in each(conditions_in_all(operand)) for part in _of_field(path, item, combine)]
        elif name in NEGATIONS:
            excluded = satisfying(path, negated(name, operand))
            found += [{path: complement(excluded)}] if 0 < len(excluded) <= EXCLUDED_MAX else []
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
    if name == "$exists" and not is_true(operand):
        return [point(None)]
    if name == "$type" and (names := type_names(operand)) <= _BY_TYPE_NAME.keys():
        return union(_BY_TYPE_NAME[one] for one in sorted(names))
    return None


def satisfying(path: str, condition: Any) -> list[Interval]:
    """Return index values that prove that a document satisfies the condition. A negation can skip these values."""
    if not is_operators(condition):
        return []
    return reduce(intersection, [_satisfying_operator(path, *item) for item in condition.items()])


def _satisfying_operator(path: str, name: str, operand: Any) -> list[Interval]:
    """Do what `satisfying` does, for one operator.

    Null proves nothing on a dotted path: for `{a: [1]}`, an index on `a.b` has null, but a filter finds no null.
    """
    if name in RANGES and sort_key(operand)[0] in SCALAR_RANKS:
        return _compared(name, operand) or []
    values = operand if name == "$in" else [operand] if name == "$eq" else []
    return [point(one) for one in each(values) if sort_key(one)[0] in SCALAR_RANKS or (one is None and "." not in path)]


def _equal_or_matching(value: Any) -> list[Interval]:
    return _matching(value) if isinstance(value, Regex) else _equal(value)


def _equal(value: Any) -> list[Interval]:
    """Return the index values under which a document is found whose field equals the value.

    An index has the single elements of an array. So if the value is an array, its first element is searched too, or
    MISSING if it is empty.
    """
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
    is_above = name in ("$gt", "$gte")
    if not includes and (rank, key) == sort_key(whole.high if is_above else whole.low):
        return []  # an interval with equal ends counts as that value
    if is_above:
        return [whole._replace(low=operand, includes_low=includes)]
    return [whole._replace(high=operand, includes_high=includes)]


def _matching(regex: Regex[Any]) -> list[Interval]:
    """Return the index intervals for a pattern: the strings with its literal prefix, and the stored pattern itself."""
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
    """Return the intervals by path for an `$elemMatch` on `path`.

    One element must satisfy all its operators, so their intervals are intersected. If the operand is a filter on fields
    instead, it restricts the paths below `path`. An index stores a nested array as one value, so conditions on the
    elements of that array restrict nothing.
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
