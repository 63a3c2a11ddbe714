"""Keeps a plan from missing documents that are stored in another form than its caller sees: see `catalogue.forms`.

A query begins with its ordinary plan, and with guards. A guard is a range of the plan's index in which only deviating
documents have entries, such as the strings in an index of dates. If a guard has an entry, the query is planned again
with a widened filter, which also selects that range. Where the plan's index has no such range, the guard reads a
guard index: see `indexes.guard_indexes`.

The entries of a missing field are merged at the place of its default. A rewrite can move an entry behind a cursor once
for each converted field. So the cursor reads its entries once more for each such field, and skips the documents that it
has met.
"""

from collections.abc import Iterator, Mapping, Sequence
from decimal import Decimal
from math import inf, isfinite, nextafter
from typing import Any, Final, NamedTuple

from zkv.documents.collation import Collation, without_strings
from zkv.documents.geo.near import with_near
from zkv.documents.query import Interval, intervals, is_plain
from zkv.documents.query.interval_algebra import OF_TYPE, has_value, point
from zkv.documents.query.used_paths import filter_paths
from zkv.documents.store.catalogue.forms import (
    GREATEST_UUID,
    LEAST_UUID,
    NO_UUID_TESTS,
    TYPE_NAMES,
    Cause,
    Deviation,
    Form,
    Made,
)
from zkv.documents.store.indexes.guard_indexes import guard_index
from zkv.documents.store.indexes.text import TERM
from zkv.documents.store.indexes.wildcard import WILDCARD
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.collection import NOT_NULL, Collection, Index
from zkv.documents.store.planning.index_ranges import WHOLE_LENGTH_MAX
from zkv.documents.store.planning.plan import Plan
from zkv.documents.store.planning.special_indexes import Spec
from zkv.documents.store.sources.bson_prefilters import RawTest, or_matching_text, or_other_type, raw_test
from zkv.documents.store.sources.nearest import NearReader
from zkv.documents.store.sources.sources import KeyRange, Scan
from zkv.documents.text.search import search_of
from zkv.documents.values import encode_key, order, sort_key

_OF_MISSING: Final = (Cause.DEFAULT, Cause.COMPUTED)
_BY_FILTER: Final = (Cause.DEFAULT, Cause.COMPUTED, Cause.NESTED)  # some filters exclude these
_WITHOUT_RANGE: Final = (Cause.NESTED, Cause.VALIDATOR, Cause.KEY)
_WITHOUT_OWN_RANGE: Final = (*_WITHOUT_RANGE, Cause.SPELLING)  # only a guard index shows these
_AFTER: Final = b"\xff"  # more than any byte that follows an encoded value in a key
_TYPE_RANGES: Final = {  # by the first rank, the last rank, and whether the index is descending
    (low, high, descending): whole._replace(low=first.low).key_range(descending=descending)
    for low, first in OF_TYPE.items()
    for high, whole in OF_TYPE.items()
    for descending in (False, True)
}
_NO_UUID_RANGES: Final = {
    descending: [
        Interval("", LEAST_UUID, True, False).key_range(descending=descending),
        OF_TYPE[order.BINARY]._replace(low=GREATEST_UUID, includes_low=False).key_range(descending=descending),
    ]
    for descending in (False, True)
}
_NULL_RANGES: Final = {descending: point(None).key_range(descending=descending) for descending in (False, True)}
_Range = tuple[Deviation, bytes, bytes]  # the values of a guard


class Guard(NamedTuple):
    """A range of the index `by` that is empty unless documents have the deviation. None stands for the `_id`s."""

    deviation: Deviation
    by: Index | None
    low: bytes
    high: bytes


class Risks:
    """The deviations that would make one plan wrong, by how the query learns of them.

    - `guards`: by a read of the plan's index, or of a guard index.
    - `assumed`: not at all, because the filter tests what is stored there. The plan must allow for them.
    - `lacking`: by a guard index that is not ready.

    `spec` is the filter of the plan. `ordered` has the paths whose order or distinct values the plan supplies.
    `collation` is that of the query. It needs no guards for the `settled` deviations.
    """

    def __init__(
        self,
        form: Form,
        collection: Collection,
        plan: Plan,
        spec: Spec,
        ordered: Sequence[str],
        collation: Collation | None,
        settled: Sequence[Deviation] = (),
    ) -> None:
        self._settled = settled
        self.guards: list[Guard] = []
        self.assumed: list[Deviation] = []
        self.lacking: list[tuple[Deviation, Index]] = []
        self.guard_indexes: list[Index] = []  # all that the plan needs
        self.searched: list[str] = []  # the paths at which a search cannot be widened
        self._form, self._spec, self._ordered, self._collection = form, spec, ordered, collection
        self._by_bytes = spec if collation is None else without_strings(spec)  # the conditions that name stored values
        self._is_plain = is_plain(spec)
        self._paths = list(spec) if self._is_plain else list(tested_paths(spec))
        self._ranges: Mapping[str, Sequence[Interval]] | None = None
        for path in () if self._is_plain else _paths_tested_as_stored(spec):
            self.assumed += [one for one in self._at(path) if one.cause not in _WITHOUT_OWN_RANGE]
        for index in plan.indexes:
            self._add_index(index)
        if "_id" in self._paths or "_id" in ordered:
            self._add_field(None, "_id", [b""], descending=False)
        if collection.placement:
            self._add_paths([path for path in collection.placement if path in self._paths])

    def raw_test(self) -> RawTest | None:
        """Build a prefilter for a scan that also passes the deviating documents."""
        possible = [one for one in self._at_paths() if one.cause is not Cause.NESTED]
        binary = [one for one in possible if one.cause is Cause.TYPE and one.values == (order.BINARY,)]
        uuids = {one.path for one in possible if one.cause is Cause.NO_UUID}  # no prefilter tests these
        spec = {name: condition for name, condition in self._spec.items() if name not in uuids}
        converted = [one for one in possible if one.cause is Cause.VALIDATOR and one.values]
        respelled = [one for one in possible if one.cause is Cause.SPELLING]
        others = [one for one in possible if one not in (*binary, *converted, *respelled)]
        test = raw_test(widened(self._form, spec, others), takes_bytes=bool(binary)) if spec else None
        if test is None:
            return None
        for one in converted:
            test = or_other_type(test, one.path, one.values)
        for one in respelled:
            test = or_matching_text(test, one.path, one.values)
        return test

    def _at_paths(self) -> list[Deviation]:
        return [one for path in dict.fromkeys(self._paths) for one in self._at(path)]

    def _add_index(self, index: Index) -> None:
        if index.partial_filter:
            self._add_partial_filter(index.partial_filter)
        if index.kind or index.collation is not None:
            self._add_special_index(index)
            return
        prefixes, done = [b""], 0
        for place, (path, descending) in enumerate(index.fields):
            if (path in self._paths or path in self._ordered) and path != "_id" and self._form.deviations(path):
                for earlier in index.fields[done:place]:
                    prefixes = self._extended(prefixes, *earlier)
                done = place
                self._add_field(index, path, prefixes, descending=descending)

    def _add_partial_filter(self, conditions: Spec) -> None:
        for path in tested_paths(conditions):
            has_each_type = conditions.get(path) in (NOT_NULL, {"$exists": True})
            for one in self._at(path):
                if one.cause in _OF_MISSING or not has_each_type:
                    self._add_guard_index(one)

    def _add_special_index(self, index: Index) -> None:
        own = [path for path, _ in index.fields]
        paths = [path for path in (*self._paths, *self._ordered) if index.kind == WILDCARD.name or path in own]
        if TERM in own:
            texts = [one for path in index.options.get("weights", ()) for one in self._form.deviations(path)]
            self.searched += [*own[: own.index(TERM)], *tested_paths(index.partial_filter or {})]
            for one in texts:
                if one.cause is not Cause.DEFAULT or self._is_searched_for(one):
                    self.searched.append(one.path)
                    self._add_guard_index(one)
        elif (near := with_near(self._spec)[1]) is not None:
            self.searched += [near[0], *tested_paths(index.partial_filter or {})]
            paths = [path for path in paths if path != near[0]]
            for one in self._at(near[0]):
                if one.cause in (*_OF_MISSING, Cause.VALIDATOR):
                    self._add_guard_index(one)
        self._add_paths(paths)

    def _is_searched_for(self, default: Deviation) -> bool:
        """Whether the default has a term of the filter's `$text`."""
        search = search_of(self._spec)
        document: Any = list(default.values)
        for name in reversed(default.path.split(".")):
            document = {name: document}
        return search is not None and search.selects_word_of(document)

    def _add_field(self, index: Index | None, path: str, prefixes: list[bytes], *, descending: bool) -> None:
        """Add the risks of a field. `prefixes` has the values of the fields before it, if these are a few."""
        ranges: list[_Range] = []
        for one in self._at(path):
            is_missing = one.cause in _OF_MISSING
            # An index has the same entry for None and a missing field, and a sparse one has none for the latter.
            is_hidden = is_missing and (one.has_nulls or (index is not None and index.is_sparse))
            if is_hidden or not prefixes or one.cause in _WITHOUT_OWN_RANGE or self._splits_ties(one):
                self._add_guard_index(one)
            else:
                ranges += [(one, low, high) for low, high in self._key_ranges(one, descending)]
        for one, low, high in self._joined(ranges):
            self.guards += [Guard(one, index, prefix + low, prefix + high) for prefix in prefixes]

    def _joined(self, ranges: list[_Range]) -> list[_Range]:
        """Let the guard of a missing date also read the types below dates, so that it costs no further request.

        If it finds an entry, the next plan allows for the missing field, and has the guard of those types again.
        """
        if len(ranges) < 2 or ranges[0][0].made is not Made.DATE or ranges[0][0] in self._settled:
            return ranges
        (missing, low, high), (types, start, end), *rest = ranges
        if types.cause is not Cause.TYPE or types.values[-1] > order.DATE:
            return ranges
        return [(missing, min(low, start), max(high, end)), *rest]

    def _add_paths(self, paths: Sequence[str]) -> None:
        for path in paths:
            for one in self._at(path):
                self._add_guard_index(one)

    def _add_guard_index(self, deviation: Deviation) -> None:
        is_harmless = deviation.cause is Cause.ROUNDING and not any(_rounded(deviation, self._spec))
        if (is_harmless and not self._splits_ties(deviation)) or not (selector := self._form.selector(deviation)):
            return
        wanted = guard_index(selector, is_global=deviation.path in self._collection.placement)
        self.guard_indexes.append(wanted)
        index = next((one for one in self._collection.indexes if one.name == wanted.name and one.is_ready), None)
        if index is None:
            self.lacking.append((deviation, wanted))
        elif (guard := Guard(deviation, index, b"", _AFTER)) not in self.guards:
            self.guards.append(guard)

    def _splits_ties(self, deviation: Deviation) -> bool:
        """Whether an index can separate numbers that are read as equal, and that a later field of the sort orders."""
        return deviation.cause is Cause.ROUNDING and deviation.path in self._ordered[:-1]

    def _at(self, path: str) -> list[Deviation]:
        return [one for one in self._form.deviations(path) if one.cause not in _BY_FILTER or self.matters(one)]

    def matters(self, deviation: Deviation) -> bool:
        """Whether documents with the deviation can make the plan wrong."""
        if deviation.cause is Cause.COMPUTED:
            is_tested = deviation.made is not None and deviation.path in self._paths
            if is_tested and not (deviation.made is Made.ID and _points(self._intervals(deviation.path))):
                return True  # the filter refuses such a document if its result depends on the value
            found = values_of_missing(self._form, deviation)
            return found is None or (bool(found) and self._can_match(deviation._replace(values=tuple(found))))
        if deviation.cause is Cause.DEFAULT:
            return self._can_match(deviation)
        if deviation.cause is not Cause.NESTED:
            return True
        values = [] if deviation.path in self._ordered else _points(self._intervals(deviation.path))
        return not values or any(isinstance(one, Mapping | list) for one in values)  # no scalar equals an object

    def _can_match(self, default: Deviation) -> bool:
        """Whether the filter may accept the default, or its ranges include the entries of a missing field."""
        found = None if default.has_arrays else self._intervals(default.path)
        return found is None or any(has_value(found, one) for one in (*default.values, None))

    def _intervals(self, path: str) -> Sequence[Interval] | None:
        if self._is_plain:
            return [point(self._by_bytes[path])] if path in self._by_bytes else None
        if self._ranges is None:
            self._ranges = intervals(self._by_bytes)
        return self._ranges.get(path)

    def _extended(self, prefixes: list[bytes], path: str, descending: bool) -> list[bytes]:
        """Append each value of a field to the prefixes. There are none unless the filter allows a few short values."""
        values = _points(self._intervals(path))
        if len(prefixes) * len(values) > limits.MERGED_SCANS_MAX:
            return []
        longer = [prefix + encode_key(one, descending=descending) for prefix in prefixes for one in values]
        return longer if max(map(len, longer), default=0) < WHOLE_LENGTH_MAX else []

    def _key_ranges(self, deviation: Deviation, descending: bool) -> list[tuple[bytes, bytes]]:
        if deviation.cause is Cause.NO_UUID:
            return _NO_UUID_RANGES[descending]
        if deviation.cause is Cause.TYPE:
            return [_TYPE_RANGES[deviation.values[0], deviation.values[-1], descending]]
        if deviation.cause is Cause.ROUNDING:
            return [one.key_range(descending=descending) for one in _rounded(deviation, self._spec)]
        return [_NULL_RANGES[descending]]


def tested_paths(spec: Spec) -> Iterator[str]:
    """Yield the paths that can limit the plan of a filter, with those within `$elemMatch`."""
    for name, condition in spec.items():
        if name in ("$and", "$or"):
            for part in condition:
                yield from tested_paths(part)
        elif name == "$expr":
            yield from sorted(filter_paths({name: condition}) or ())
        elif not name.startswith("$"):
            yield name
            if isinstance(condition, dict) and ("$elemMatch" in condition or "$all" in condition):
                yield from intervals({name: condition})


def _paths_tested_as_stored(spec: Spec) -> Iterator[str]:
    """Yield the paths that must be missing or have a type. The planner can take further conditions for impossible."""
    for name, condition in spec.items():
        if name in ("$and", "$or"):
            for part in condition:
                yield from _paths_tested_as_stored(part)
        elif isinstance(condition, dict) and ("$type" in condition or not condition.get("$exists", True)):
            yield name


def widened(form: Form, spec: Spec, deviations: Sequence[Deviation], text_ids: Sequence[str] | None = None) -> Spec:
    """Return a filter for the planner that also selects the stored values of matches with these deviations.

    `text_ids` has the stored texts for its `named_ids` beside the usual ones, if they are known.
    """
    wide: dict[str, Any] = {}
    more: list[Spec] = []
    for name, condition in spec.items():
        own = [one for one in deviations if one.path in tested_paths({name: condition})]
        if not own:
            wide[name] = condition
        elif name in ("$and", "$or"):
            wide[name] = [widened(form, part, own, text_ids) for part in condition]
        elif name == "$expr" or any(one.cause in _WITHOUT_RANGE for one in own):
            continue
        elif name == "_id" and text_ids is not None and (ids := _points(intervals({name: condition}).get(name))):
            wide[name] = {"$in": [*ids, *text_ids, *[other for one in ids for other in form.other_ids(one)]]}
        else:
            stored = [{one.path: test} for one in own for test in _stored_tests(one, {name: condition})]
            more.append({"$or": [{name: condition}, *stored]})
    return wide | {"$and": [*wide.get("$and", ()), *more]} if more else wide


def named_ids(spec: Spec) -> Iterator[Any]:
    """Yield the `_id`s to which a filter, or a branch of it, is limited."""
    for name, condition in spec.items():
        if name in ("$and", "$or"):
            for part in condition:
                yield from named_ids(part)
        elif name == "_id":
            yield from _points(intervals({name: condition}).get(name))


def values_of_missing(form: Form, deviation: Deviation) -> Sequence[Any] | None:
    """Return the index values that all documents with this deviation show in place of a missing field, if known."""
    if deviation.cause is Cause.DEFAULT:
        return deviation.values
    return form.values_of_factories(deviation.path) if deviation.cause is Cause.COMPUTED else None


def with_defaults_in_order(form: Form, plan: Plan, guards: Sequence[Guard], deviation: Deviation) -> Plan | None:
    """Make a sorted plan merge the entries of a missing field at the place of its default, or return None."""
    values = values_of_missing(form, deviation)
    if deviation.made is not None and values == []:  # a sort takes the field for missing, as the index does
        return plan
    if not values or deviation.has_nulls or len(values) > 1 or not plan.scans:
        return None
    scans: list[Scan] = []
    for scan in plan.scans:
        nulls = [one for one in guards if one.deviation == deviation and one.by == scan.by]
        if not nulls or scan.by.is_multikey or scan.skipped_fields or scan.replaced is not None:
            return None
        default = encode_key(values[0], descending=dict(scan.by.fields)[deviation.path])
        rest = scan.ranges
        for _, _, low, high in nulls:
            replaced = low, low[: -len(encode_key(None))] + default
            scans.append(scan._replace(ranges=_within(rest, low, high), replaced=replaced))
            rest = _within(rest, b"", low) + _within(rest, high, _AFTER)
        scans.append(scan._replace(ranges=rest))
    scans = [scan for scan in scans if scan.ranges]
    return plan._replace(scans=tuple(scans))


def safe_from_rewrites(plan: Plan, deviations: Sequence[Deviation]) -> Plan:
    """Return a plan that meets each document, even if a write converts these deviations between two of its pages.

    Such a write can move an entry behind the cursor. That happens once for each path, so one pass more than there are
    paths is enough. The plan loses its order. A search by distance must keep it, and reads its whole index at first.
    """
    paths = {one.path for one in deviations for index in plan.indexes if _has_path(index, one.path)} - {"_id"}
    if not paths:
        return plan
    if isinstance(plan.reader, NearReader):
        return plan._replace(reader=plan.reader._replace(prefixes=None))
    return plan._replace(is_sorted=False, passes=len(paths) + 1)


def _has_path(index: Index, path: str) -> bool:
    return index.kind == WILDCARD.name or path in dict(index.fields)


def usual_guard_indexes(form: Form, collection: Collection) -> list[Index]:
    """List the guard indexes for equality on the shard key, `_id` and each index, then those for an index's order.

    The last ones are for that order with `_id` after it, as a page has it.
    """
    risks = [Risks(form, collection, Plan(), dict.fromkeys([*collection.placement, "_id"]), (), None)]
    for is_sorted, ties in ((False, ()), (True, ()), (True, ("_id",))):
        for index in collection.ready_indexes:
            plan, paths = Plan(scans=(Scan(index, ()),)), [path for path, _ in index.fields if "$" not in path]
            spec = {} if is_sorted else dict.fromkeys(paths)
            risks.append(Risks(form, collection, plan, spec, [*paths, *ties], None))
    return list({index.name: index for one in risks for index in one.guard_indexes}.values())


def _within(ranges: Sequence[KeyRange], low: bytes, high: bytes) -> tuple[KeyRange, ...]:
    parts = [KeyRange(max(one.low, low), min(one.high or _AFTER, high)) for one in ranges]
    return tuple([one for one in parts if one.low < one.high])


def _points(found: Sequence[Interval] | None) -> list[Any]:
    """Return the values of intervals that each have only one, and otherwise nothing."""
    values = [one.low for one in found or () if one.low is one.high or sort_key(one.low) == sort_key(one.high)]
    return values if len(values) == len(found or ()) else []


def _stored_tests(deviation: Deviation, spec: Spec) -> list[Any]:
    if deviation.cause is Cause.NO_UUID:
        return list(NO_UUID_TESTS)
    if deviation.cause is Cause.TYPE:
        return [{"$type": [TYPE_NAMES[rank] for rank in deviation.values]}]
    if deviation.cause is Cause.SPELLING:
        return [{"$type": "string"} if deviation.texts is None else {"$in": list(deviation.texts)}]
    if deviation.cause is Cause.ROUNDING:  # one range in each condition, also for an index with arrays
        return [{"$elemMatch": {"$gte": one.low, "$lte": one.high}} for one in _rounded(deviation, spec)]
    return [None]


def _rounded(deviation: Deviation, spec: Spec) -> Iterator[Interval]:
    """Yield the stored numbers that can be read as a bound of the filter, but lie on its wrong side in an index."""
    for name, condition in spec.items():
        if name in ("$and", "$or"):
            for part in condition:
                yield from _rounded(deviation, part)
            continue
        parts = [condition]
        if isinstance(condition, dict) and "$regex" not in condition:
            parts = [{operator: operand} for operator, operand in condition.items()]
        for part in parts:
            for one in intervals({name: part}).get(deviation.path, ()):
                yield from _beside(deviation, one.low, -inf if one.includes_low else inf)
                yield from _beside(deviation, one.high, inf if one.includes_high else -inf)


def _beside(deviation: Deviation, bound: Any, side: float) -> Iterator[Interval]:
    rank, number = sort_key(bound)
    if rank != order.NUMBER or number is order.NAN or not isfinite(near := float(number)):
        return
    if deviation.values[0] is not Decimal:
        yield Interval(min(near, nextafter(near, side)), max(near, nextafter(near, side)), False, False)
    elif near != number and (near < number) == (side < 0):
        yield point(near)
