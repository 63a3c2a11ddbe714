"""Decides which key ranges of an ordinary index a filter needs, and whether the index has the order of the sort."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import datetime
from itertools import chain, product
from typing import Any, Final, NamedTuple

from bson import ObjectId

from zkv.documents.meter import each, tick
from zkv.documents.query import Interval, intervals
from zkv.documents.query.index_ranges import EXCLUDED_MAX, NEGATIONS, is_wide, negated, requires_field
from zkv.documents.query.interval_algebra import ALL_VALUES, has_value
from zkv.documents.query.normal_form import conjuncts, normal_form
from zkv.documents.query.sort import TIES
from zkv.documents.store.indexes.entries import HASH_BYTES, KEPT_BYTES
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.collection import NOT_NULL, Index
from zkv.documents.store.planning.entry_patterns import is_decided, pattern_tests
from zkv.documents.store.sources.entry_prefilters import EntryTest, FieldTest
from zkv.documents.store.sources.sources import KeyRange, Scan
from zkv.documents.values import encode_key, sort_key
from zkv.documents.values.order import is_string

Ranges = Mapping[str, Sequence[Interval]]

_AFTER: Final = b"\xff"  # more than the first byte of an encoded value
WHOLE_LENGTH_MAX: Final = KEPT_BYTES // 4
COMPARISONS: Final = frozenset(("$eq", "$gt", "$gte", "$lt", "$lte", "$in"))

_LOST_TYPES = ("undefined", 6, "dbPointer", 12, "symbol", 14)


class Merge(NamedTuple):
    """Scans that can be merged into the order of the query: each has that order after its `skipped` bytes.

    `order` is 1 if they are read forwards, and -1 if backwards.
    """

    scans: tuple[Scan, ...]
    order: int


class IndexUse(NamedTuple):
    """How the index `by` can serve a query: which `ranges` to read, and how good that is.

    - `points`: the number of leading fields that the filter limits to single values.
    - `is_limited`: the field after these is limited to a range.
    - `order`: 1 or -1 if the entries have the order of the query, forwards or backwards, and otherwise 0.
    - `is_exact`: each entry in the ranges belongs to a match.
    - `merge`: the same entries, as scans that can be merged into the order of the query.
    - `is_wide`: only a range on the first field limits the entries, and it may hold most of them.
    - `test`: a test of the entries for the conditions on later fields, and for regular expressions.
    """

    by: Index
    ranges: tuple[KeyRange, ...]
    points: int
    is_limited: bool
    order: int = 0
    is_exact: bool = False
    merge: Merge | None = None
    is_wide: bool = False
    test: EntryTest | None = None


def use_index(
    index: Index,
    spec: Mapping[str, Any],
    sort: Mapping[str, Any],
    without_arrays: Ranges | None = None,
    *,
    is_hinted: bool = False,
) -> IndexUse | None:
    """Find how the index serves the query, or return None if it lacks documents that can match.

    With `is_hinted`, the client has asked for this index, so it is used even then. `without_arrays` is the result of
    `intervals(spec, has_arrays=False)`, if the caller already has it.
    """
    ranges = _ranges_in(index, spec, intervals(spec, has_arrays=False) if without_arrays is None else without_arrays)
    if not is_hinted and not _has_all(index, spec, ranges):
        return None
    points, last = _bounds(index, ranges)
    key_ranges, has_whole_ends = _key_ranges(index, points, last)
    bounded = len(points) + (last is not None)
    used = [path for path, _ in index.fields[:bounded]]
    test = _entry_test(index, ranges, bounded) if bounded < len(index.fields) else None
    if test is not None and not test.has_long:
        used += [index.fields[one.place][0] for one in test.fields]
    is_exact = has_whole_ends and _is_exact(index, spec, used)
    if patterns := pattern_tests(index, spec, ranges, bounded):
        test = test or EntryTest(tuple([one for _, one in index.fields]), (), index.is_multikey)
        test = test._replace(patterns=patterns, is_decisive=is_exact)
    wide = not points and last is not None and is_wide(last)
    use = IndexUse(index, key_ranges, len(points), last is not None, 0, is_exact, None, wide, test)
    if not sort or not _has_sort_keys(index, sort, bounded):
        return use
    single = {path for (path, _), found in zip(index.fields, points, strict=False) if len(found) == 1}
    return use._replace(order=order_of(index, sort, single), merge=_merge(index, sort, points, last, test))


def key_ranges_for(
    index: Index, spec: Mapping[str, Any], without_arrays: Ranges
) -> tuple[tuple[KeyRange, ...], object]:
    """Return the `ranges` of `use_index`, and their form: what else the values of a shape decide in that function."""
    ranges = _ranges_in(index, spec, without_arrays)
    points, last = _bounds(index, ranges)
    keys, has_whole_ends = _key_ranges(index, points, last)
    of_last = None if last is None else (len(last), not points and is_wide(last))
    return keys, (tuple(map(len, points)), of_last, has_whole_ends, _has_all(index, spec, ranges))


def point_range(fields: Sequence[tuple[str, bool]], values: Mapping[str, Any]) -> tuple[KeyRange, ...] | None:
    """Return the one range of the entries that begin with these values, or None if they are long or there are none."""
    low = b""
    for path, is_descending in fields:
        low += encode_key(values[path], descending=is_descending)
    return (KeyRange(low, low + _AFTER),) if low and len(low + _AFTER) < KEPT_BYTES else None


def _bounds(index: Index, ranges: Ranges) -> tuple[list[Sequence[Interval]], Sequence[Interval] | None]:
    """Return the single values of the index's leading fields, and the intervals of the next field if it has some."""
    points: list[Sequence[Interval]] = []
    last: Sequence[Interval] | None = None
    for place, (path, _) in enumerate(index.fields):
        found = ranges.get(path)
        if found is None or _shares_array(index, place, place):
            break
        if not all(map(_is_point, each(found))):
            last = found if not points or _count([*points, found]) <= limits.RANGES_MAX else None
            break
        points.append(found)
        if _count(points) > limits.RANGES_MAX:
            points.pop()
            break
    return points, last


def has_all(index: Index, spec: Mapping[str, Any]) -> bool:
    """Whether the index surely has every document that can match the filter. A sparse or partial one may not."""
    return _has_all(index, spec, intervals(spec))


def joined(ranges: Iterable[KeyRange]) -> tuple[KeyRange, ...]:
    """Sort ranges of keys, and merge those that overlap."""
    found: list[KeyRange] = []
    for one in sorted(KeyRange(low, high or _AFTER) for low, high in ranges):
        if found and one.low < found[-1].high:
            found[-1] = KeyRange(found[-1].low, max(found[-1].high, one.high))
        else:
            found.append(one)
    return tuple(found)


def order_of(index: Index, sort: Mapping[str, Any], single: set[str]) -> int:
    """Return 1 or -1 if the index has the order `sort`, forwards or backwards, and otherwise 0.

    `single` has the fields that the filter limits to one value, which do not affect the order.
    """
    wanted = [(path, direction) for path, direction in sort.items() if path not in single]
    fields = [(path, -1 if is_descending else 1) for path, is_descending in index.fields if path not in single]
    if TIES in sort and index.collation is not None:
        fields.append((TIES, 1))
    elif TIES in sort:
        ties = wanted.pop()[1]
        wanted += [] if "_id" in sort else [("_id", ties)]
        fields.append(("_id", 1))  # also in a unique index, because a merge of its scans can have ties
    elif not index.is_unique and index.collation is None:
        fields.append(("_id", 1))  # equal entries are in the order of the bytes of `_id`
    if not wanted or len(wanted) > len(fields):
        return 0 if wanted or not sort else 1
    directions = {
        direction * own if path == name else 0 for (path, direction), (name, own) in zip(wanted, fields, strict=False)
    }
    return directions.pop() if len(directions) == 1 and directions <= {1, -1} else 0


def _ranges_in(index: Index, spec: Mapping[str, Any], without_arrays: Ranges) -> Ranges:
    """Return the intervals that the filter allows in this index, by path.

    `without_arrays` has the intervals that hold if no field is an array. They are used for the fields in which the
    index has no arrays.
    """
    ranges, first = without_arrays, index.fields[0][0]
    if index.is_multikey:
        single = [
            path
            for place, (path, _) in enumerate(index.fields)
            if path in without_arrays and not index.has_array(place)
        ]
        ranges = {**intervals(spec), **{path: without_arrays[path] for path in single}}
    if first not in ranges and index.is_sparse and _requires(spec, first):
        return {**ranges, first: [ALL_VALUES]}
    return ranges


def _requires(spec: Mapping[str, Any], path: str) -> bool:
    return any(name == path and requires_field(path, condition) for name, condition in conjuncts(spec))


def _entry_test(index: Index, ranges: Ranges, bounded: int) -> EntryTest | None:
    """Build the test of entries for the fields after the first `bounded`, or None. Fields with arrays are left out."""
    fields = []
    for place, (path, descending) in enumerate(index.fields[bounded:], bounded):
        if path in ranges and not index.has_array(place):
            keys = joined(KeyRange(*one.key_range(descending=descending)) for one in each(ranges[path]))
            fields.append(FieldTest(place, tuple(chain.from_iterable(keys))))
    return EntryTest(tuple([one for _, one in index.fields]), tuple(fields), index.is_multikey) if fields else None


def _shares_array(index: Index, place: int, before: int) -> bool:
    """Whether the index field at `place` can lie in the same array as one of the first `before` fields.

    Two conditions can then match different elements, and no single entry has both values.
    """
    if not index.has_array(place):
        return False
    beginning = index.fields[place][0].split(".")[0]
    return any(index.has_array(one) and index.fields[one][0].split(".")[0] == beginning for one in range(before))


def _has_sort_keys(index: Index, sort: Mapping[str, Any], bounded: int) -> bool:
    """Whether the ranges on the first `bounded` fields have the entry by which each of their documents is sorted.

    An array is sorted by its least or greatest element, also if another one matches the filter.
    """
    arrays = [place for place, (path, _) in enumerate(index.fields) if path in sort and index.has_array(place)]
    return all(place >= bounded and not _shares_array(index, place, bounded) for place in arrays)


def _merge(
    index: Index,
    sort: Mapping[str, Any],
    points: Sequence[Sequence[Interval]],
    last: Sequence[Interval] | None,
    test: EntryTest | None,
) -> Merge | None:
    """Split the ranges into one scan for each combination of the single values before the sort's fields.

    Each such scan has the order of the sort. Returns None if that is not possible, or needs too many scans.
    """
    paths = [path for path, _ in index.fields]
    first = next(iter(sort))
    count = paths.index(first) if first in paths else len(paths)
    if count > len(points) or _count(points[:count]) > limits.MERGED_SCANS_MAX or sort.keys() & paths[:count]:
        return None
    order = order_of(index, sort, set(paths[:count]))
    if not order:
        return None
    scans = []
    for chosen in product(*points[:count]):
        tick()
        skipped = sum(len(encode_key(one.low)) for one in chosen)
        ranges, _ = _key_ranges(index, [*[[one] for one in chosen], *points[count:]], last)
        scans.append(Scan(index, ranges, skipped, test))
    return Merge(tuple(scans), order) if all(scan.skipped < WHOLE_LENGTH_MAX for scan in scans) else None


def _has_all(index: Index, spec: Mapping[str, Any], ranges: Ranges) -> bool:
    """Whether the index has every document that can match: a sparse or partial one lacks some."""
    if index.is_sparse and not any(
        _excludes_missing(ranges.get(one)) or _requires(spec, one) for one, _ in index.fields
    ):
        return False
    partial = index.partial_filter
    if partial is None:
        return True
    given = list(_single_conditions(spec))
    required = _single_conditions(normal_form(partial))
    return all(any(_implies(one, *wanted) for one in each(given)) for wanted in required)


def _single_conditions(spec: Mapping[str, Any]) -> Iterator[tuple[str, Any]]:
    """Yield the `conjuncts` with each comparison on its own. In an array, each can hold for a different element."""
    for path, condition in conjuncts(spec):
        if isinstance(condition, Mapping) and len(condition) > 1 and COMPARISONS.issuperset(condition):
            yield from ((path, {name: operand}) for name, operand in condition.items())
        else:
            yield path, condition


def _implies(given: tuple[str, Any], path: str, condition: Any) -> bool:
    """Whether the query's condition `given` surely implies a partial index's `condition` on `path`.

    False can also mean that the implication holds but is not recognized.
    """
    if given[0] == path and sort_key(given[1]) == sort_key(condition):  # `==` takes True for 1, and any order of fields
        return not _names_lost_type(condition)
    if condition == {"$exists": True} and given[0] == path and requires_field(*given):
        return True
    found = intervals(dict([given])).get(path)
    if found is None:
        return False
    if condition in ({"$exists": True}, NOT_NULL):
        return _excludes_missing(found)
    if not _is_comparison(condition):
        return False
    allowed = intervals({path: condition})[path]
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
    return found is not None and not has_value(found, None)


def _is_exact(index: Index, spec: Mapping[str, Any], used: Sequence[str]) -> bool:
    """Whether the filter has only conditions that the intervals and patterns of the `used` fields express completely.

    An array can satisfy several conditions by several elements, which have entries of their own.
    """
    for path, condition in conjuncts(spec):
        if path not in used or not (
            _is_comparison(condition) or _is_exact_otherwise(index, path, condition) or is_decided(index, condition)
        ):
            return False
    paths = [path for path, _ in _single_conditions(spec)] if index.is_multikey else []
    return all(paths.count(path) < 2 for place, (path, _) in enumerate(index.fields) if index.has_array(place))


def _is_exact_otherwise(index: Index, path: str, condition: Any) -> bool:
    """Whether index entries alone decide a condition with negations, with `$exists`, or with `$all` of one value.

    In a multikey index, only `$all` can qualify. `$exists` must be true, and needs a sparse index of one field.
    """
    if not isinstance(condition, Mapping) or not condition:
        return False
    if list(condition) == ["$all"]:
        return (
            all(map(_is_stored_whole, each(condition["$all"])))
            and len(set(map(sort_key, each(condition["$all"])))) == 1
        )
    if index.is_multikey:
        return False
    if condition == {"$exists": True}:
        return index.is_sparse and len(index.fields) == 1
    if condition == {"$ne": None}:
        return "." not in path
    parts = [negated(name, one) if name in NEGATIONS else {name: one} for name, one in condition.items()]
    return all(
        isinstance(part, Mapping) and _is_comparison(part) and len(part.get("$in", ())) <= EXCLUDED_MAX
        for part in parts
    )


def _is_comparison(condition: Any) -> bool:
    """Whether the condition only compares with values that an entry stores whole. Null is not such a value."""
    if not isinstance(condition, Mapping):
        return _is_stored_whole(condition)
    if not COMPARISONS.issuperset(condition):
        return False
    operands = [one for name, value in condition.items() for one in (value if name == "$in" else [value])]
    return bool(condition) and all(map(_is_stored_whole, each(operands)))


def _is_stored_whole(value: Any) -> bool:
    """Whether an entry holds this value completely, so that equal entries mean equal values.

    That is so for an int, a float, an ObjectId, a date, and a short string or binary value.
    """
    if is_string(value) or isinstance(value, bytes):
        return len(value) < WHOLE_LENGTH_MAX
    return isinstance(value, int | float | ObjectId | datetime)


def _is_point(interval: Interval) -> bool:
    return interval.low is interval.high or sort_key(interval.low) == sort_key(interval.high)


def _count(points: Sequence[Sequence[Interval]]) -> int:
    count = 1
    for found in points:
        count *= len(found)
    return count


def _key_ranges(
    index: Index, points: Sequence[Sequence[Interval]], last: Sequence[Interval] | None
) -> tuple[tuple[KeyRange, ...], bool]:
    """Build the sorted ranges of keys for the single values `points` and the intervals `last` of the next field.

    Also returns whether no end of a range had to be shortened. A shortened end lets in entries that do not match, even
    if its range is then merged with the next one.
    """
    descending = [is_descending for _, is_descending in index.fields]
    parts = [
        [one.key_range(descending=is_descending)[0] for one in found]
        for found, is_descending in zip(points, descending, strict=False)
    ]
    ends = [(b"", _AFTER)]
    if last is not None:
        ends = [one.key_range(descending=descending[len(points)]) for one in each(last)]
    ranges = [(prefix + low, prefix + high) for prefix in map(b"".join, product(*parts)) for low, high in ends]
    has_whole_ends = all(len(low) < KEPT_BYTES and len(high) < KEPT_BYTES for low, high in ranges)
    return joined(_shortened(low, high) for low, high in ranges), has_whole_ends


def _shortened(low: bytes, high: bytes) -> KeyRange:
    """Return the range from `low` to `high`, widened if an end has more than KEPT_BYTES.

    Long index entries end with a hash, so only their beginning is in order.
    """
    if len(low) <= KEPT_BYTES and len(high) <= KEPT_BYTES:
        return KeyRange(low, high)
    return KeyRange(low[:KEPT_BYTES], high[:KEPT_BYTES] + _AFTER * (HASH_BYTES + 1))
