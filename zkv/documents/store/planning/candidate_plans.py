"""Lists the plans that can serve a query, and ranks them without reading anything. `plan_comparison` measures them."""

from collections.abc import Container, Iterator, Mapping, Sequence
from itertools import islice, product
from typing import Any, Final, NamedTuple

from bson import MaxKey, MinKey

from zkv.documents.collation import Collation, without_strings
from zkv.documents.errors import DocumentError
from zkv.documents.meter import each
from zkv.documents.query import Interval, intervals
from zkv.documents.query.conditions import conditions_in_all, is_operators
from zkv.documents.query.filter import PLAIN_TYPES
from zkv.documents.query.normal_form import conjuncts
from zkv.documents.query.sort import TIES
from zkv.documents.store.capped.options import cap_of
from zkv.documents.store.catalogue.index_library_versions import is_readable
from zkv.documents.store.indexes.companions import companions_of, without_hidden
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.collection import ID_INDEX, Collection, Index
from zkv.documents.store.planning.hints import hinted_index
from zkv.documents.store.planning.index_collation import collated_bounds, collated_use
from zkv.documents.store.planning.index_ranges import IndexUse, Merge, Ranges, joined, order_of
from zkv.documents.store.planning.min_max import Bounds, Hint, key_range
from zkv.documents.store.planning.natural_order import NATURAL, NaturalOrder, natural_direction
from zkv.documents.store.planning.plan import Plan
from zkv.documents.store.planning.special_indexes import OFFERS, OWN_PLANS, Spec
from zkv.documents.store.planning.text_plans import may_follow_order
from zkv.documents.store.sources.bson_prefilters import raw_test
from zkv.documents.store.sources.capped_source import InsertionOrder
from zkv.documents.store.sources.entry_prefilters import EntryTest
from zkv.documents.store.sources.sources import KeyRange, Scan
from zkv.documents.text.search import search_of
from zkv.documents.values import encode_key, is_exact, sort_key

_NO_PLAN: Final = 291
_ALTERNATIVES_MAX: Final = 4  # of the `$or`s of one filter, only the first are tried


class _Value(NamedTuple):
    """The rank of a plan before any measurement. Tuples compare field by field, and the greater one is better.

    `is_unique` says that each range has at most one document. For the other fields, see IndexUse.
    """

    is_unique: bool
    points: int
    is_limited: bool
    is_sorted: bool


class _Choice(NamedTuple):
    """A candidate plan with its rank. `merge` and `is_wide` come from the IndexUse of its index, if it has one."""

    value: _Value
    plan: Plan
    merge: Merge | None = None
    is_wide: bool = False

    @property
    def is_narrow(self) -> bool:
        """Whether the filter limits what the plan reads to single values or to a range."""
        return bool(self.value.points) or self.value.is_limited


_OF_IDS: Final = _Value(True, 1, False, False)
_ALL_IDS: Final = KeyRange()


def make_plans(
    collection: Collection, spec: Spec, sort: Spec, hint: Hint, collation: Collation | None, *, has_limit: bool
) -> list[Plan]:
    """List the plans that could be the cheapest, the best ranked first. There is at least one. `spec` is a normal form.

    Raises DocumentError for an unknown or unusable hint, and for `$text` or `$near` without a suitable index.
    """
    for own_plan in OWN_PLANS:
        if (own := own_plan(collection, spec, sort, hint, collation)) is not None:
            is_open = has_limit and may_follow_order(own, spec, sort)
            rivals = _choices(without_hidden(collection.indexes), spec, sort, collation) if is_open else []
            return [own, *[one.plan for one in rivals if one.plan.is_sorted]]
    if hint or NATURAL in sort:
        plans = [_prescribed_plan(collection, spec, sort, hint, collation)]
    else:
        plans = _free_plans(collection, spec, sort, collation, has_limit=has_limit)
    if cap_of(collection) is not None:
        first, *others = [_in_insertion_order(plan, sort, hint) for plan in plans]
        plans = [first, *[plan for plan in others if first.reader is None and plan.reader is None]]
    for place, plan in enumerate(plans):
        if plan.reader is None and not plan.parts and not plan.scans and plan.ids is None:
            plans[place] = plan._replace(raw_test=raw_test(spec if collation is None else without_strings(spec)))
        elif has_limit and sort and not plan.is_sorted and len(plan.scans) == 1 and not plan.is_bounded:
            plans[place] = _with_sorted_entries(plan, sort, collation)
    return plans


def _with_sorted_entries(plan: Plan, sort: Spec, collation: Collation | None) -> Plan:
    """If later fields of the plan's index have the order of `sort`, return a plan that sorts entries, not documents.

    Otherwise the plan is returned unchanged, as it is for a multikey index, a special kind of index, or another
    collation.
    """
    [scan] = plan.scans
    paths = [path for path, _ in scan.by.fields]
    count = paths.index(first) if (first := next(iter(sort))) in paths else len(paths)
    is_sortable = (
        not (scan.by.kind or scan.by.is_multikey or sort.keys() & paths[:count]) and scan.by.collation == collation
    )
    if not is_sortable or not count or not (order := order_of(scan.by, sort, set(paths[:count]))):
        return plan
    return plan._replace(scans=(scan._replace(skipped_fields=count),), reverse=order < 0, is_sorted=True)


def _in_insertion_order(plan: Plan, sort: Spec, hint: Hint) -> Plan:
    """Make a plan on a capped collection read in the order of insertion, where the query calls for that.

    That is so for `$natural`, and for a query without a sort or a hint that scans all documents.
    """
    direction = natural_direction(sort, hint)
    reads_all = not (plan.reader or plan.parts or plan.scans) and plan.ids is None and plan.of_ids == KeyRange()
    if (sort and NATURAL not in sort) or not (direction or (reads_all and not hint)):
        return plan
    return plan._replace(reader=InsertionOrder(direction < 0), is_sorted=True)


def _prescribed_plan(collection: Collection, spec: Spec, sort: Spec, hint: Hint, collation: Collation | None) -> Plan:
    """The plan of a query with a hint or with a sort by `$natural`."""
    direction = natural_direction(sort, hint)
    if isinstance(hint, Bounds):
        return _within_bounds(collection, spec, sort, hint, collation)
    hinted = _hinted(collection, hint) if hint else None
    if direction:
        is_natural = NATURAL in sort or (not sort and direction < 0)  # {$natural: 1} alone only asks for a scan
        reader = NaturalOrder(direction < 0) if is_natural else None
        return Plan(reader, is_sorted=is_natural, is_exact=not spec, needs_filter=bool(spec))
    return _hinted_plan(hinted, spec, sort, collation)


def _free_plans(
    collection: Collection, spec: Spec, sort: Spec, collation: Collation | None, *, has_limit: bool
) -> list[Plan]:
    indexes = without_hidden(collection.indexes)
    choices = _choices(indexes, spec, sort, collation)
    if "$or" in spec and not _is_small(choices[0]):
        for union in _unions(indexes, spec, sort, collation, [choice.plan for choice in choices]):
            choices.insert(0 if union.is_narrow and union.value > choices[0].value else len(choices), union)
    if len(choices) == 1:
        return [choices[0].plan]
    narrow = [choice for choice in choices if choice.is_narrow]
    for choice in narrow:
        plan = choice.plan
        if _is_small(choice) or (plan.is_exact and not plan.tests_entries and (plan.is_sorted or not sort)):
            return [plan]
    # A plan that reads everything can only win by its order: it reaches a limit before a sort has all its documents.
    needs_order = has_limit and not any(choice.plan.is_sorted for choice in narrow)
    return [
        choice.plan
        for choice in choices
        if choice is choices[0] or choice.is_narrow or choice.is_wide or (choice.value.is_sorted and needs_order)
    ]


def _is_small(choice: _Choice) -> bool:
    """Whether the plan surely reads so few documents that measuring would cost more."""
    plan = choice.plan
    if plan.ids is not None:
        return len(plan.ids) <= limits.TRIAL_ROWS
    return choice.value.is_unique and len(plan.scans) == 1 and len(plan.scans[0].ranges) <= limits.TRIAL_ROWS


def _choices(
    indexes: Sequence[Index], spec: Spec, sort: Spec, collation: Collation | None, preferred: Container[str] = ()
) -> list[_Choice]:
    """List the plans with at most one index, the best ranked first.

    Among equals, an index whose first field is in `preferred` comes first.
    """
    by_bytes = spec if collation is None else without_strings(spec)
    if (encoded := single_id(by_bytes)) is not None:
        is_alone = len(spec) == 1
        return [_Choice(_OF_IDS, Plan(ids=(encoded,), is_sorted=True, is_exact=is_alone, needs_filter=not is_alone))]
    ranges = intervals(by_bytes, has_arrays=False)
    by_id = _by_id(ranges.get("_id"), sort if collation is None or list(sort) == [TIES] else {}, has_filter=bool(spec))
    if by_id.ids is not None and len(by_id.ids) <= limits.TRIAL_ROWS:
        return [_Choice(_OF_IDS, by_id)]
    if collation is None and not sort:  # an ordinary index then helps only if the filter limits its first field
        indexes = [index for index in indexes if index.kind or index.fields[0][0] in ranges or index.is_sparse]
    uses = [use for index in indexes for use in _uses(index, spec, sort, collation, ranges)]
    if len(uses) > 1:
        uses = [use for use in uses if not companions_of(use.by, indexes) or _value(use).is_unique]
        uses.sort(key=lambda use: (_value(use), use.by.fields[0][0] in preferred), reverse=True)
    own = _OF_IDS if by_id.ids is not None else _Value(False, 0, by_id.of_ids != _ALL_IDS, by_id.is_sorted)
    ahead: list[_Choice] = []
    behind: list[_Choice] = []
    for use in uses:
        value = _value(use)
        if use.points or use.is_limited or value.is_sorted:
            choice = _Choice(value, _by_index(use, by_id.of_ids), use.merge, use.is_wide)
            (ahead if value > own and (use.points or not own.is_limited) else behind).append(choice)
            if value.is_unique and _is_small(choice):
                return [choice]
    return [*ahead, _Choice(own, by_id), *behind] if any(own) or not ahead else ahead + behind


def _unions(
    indexes: Sequence[Index], spec: Spec, sort: Spec, collation: Collation | None, known: Sequence[Plan]
) -> Iterator[_Choice]:
    """Yield plans that read each branch of an `$or` by an index of its own.

    `known` has the plans for the whole filter. A union is not built from a branch's plan that reads as much as one of
    these.
    """
    for branches in _alternatives(spec):
        found = [_choices(indexes, branch, sort, collation, own) for branch, own in branches]
        useful = [
            [one for one in choices if (one.is_narrow or one.is_wide) and not _is_known(one.plan, known)]
            for choices in found
        ]
        for chosen in islice(product(*useful), limits.VARIANTS_MAX if len(found) <= limits.VARIANTS_MAX else 1):
            if (plan := _union(chosen)) is not None:
                yield _Choice(min(one.value for one in chosen), plan, is_wide=any(one.is_wide for one in chosen))


def _is_known(plan: Plan, known: Sequence[Plan]) -> bool:
    """Whether a plan for a branch reads the same rows as a plan in `known`, so that a union would only read more.

    The answer for a covered plan is False, because a union of covered plans can still count without documents.
    """
    rows = plan.scans, plan.ids, plan.of_ids
    return not plan.is_covered and any(rows == (one.scans, one.ids, one.of_ids) for one in known)


def _alternatives(spec: Spec) -> Iterator[list[tuple[Spec, Spec]]]:
    """Yield the branches of each `$or` that must hold, as pairs: the branch with the other conditions, and alone.

    Only the first few `$or`s are considered, and one with more than BRANCHES_MAX branches is left out.
    """
    conditions = list(conjuncts(spec))
    for place in [place for place, (name, _) in enumerate(conditions) if name == "$or"][:_ALTERNATIVES_MAX]:
        branches = conditions[place][1]
        others = [{name: value} for name, value in conditions[:place] + conditions[place + 1 :]]
        if len(branches) <= limits.BRANCHES_MAX:
            yield [({"$and": [branch, *others]} if others else branch, branch) for branch in branches]


def _union(choices: Sequence[_Choice]) -> Plan | None:
    """Combine the plans into one that reads all their documents, or return None if that needs too many ranges."""
    choices = [choice for choice in choices if choice.plan.ids != ()]
    plans = [choice.plan for choice in choices]
    if sum(len(scan.ranges) for plan in plans for scan in plan.scans) > limits.RANGES_MAX:
        return None
    is_exact = all(plan.is_exact for plan in plans)
    merges = [choice.merge for choice in choices if choice.merge is not None]
    if len(merges) == len(plans) and len({merge.order for merge in merges}) == 1:
        scans = tuple(scan for merge in merges for scan in merge.scans)
        if len(scans) <= limits.MERGED_SCANS_MAX:
            return Plan(scans=scans, reverse=merges[0].order < 0, is_sorted=True, is_exact=is_exact)
    alike: dict[tuple[int, EntryTest | None], list[Scan]] = {}
    for scan in (scan for plan in plans for scan in plan.scans):
        alike.setdefault((scan.by.number, scan.test), []).append(scan)
    scans = tuple(
        Scan(same[0].by, joined(one for scan in same for one in scan.ranges), 0, test)
        for (_, test), same in alike.items()
    )
    ids = tuple(dict.fromkeys(one for plan in plans for one in plan.ids or ()))
    of_ids = dict.fromkeys(plan.of_ids for plan in plans if plan.ids is None and not plan.scans)
    if len(of_ids) > limits.RANGES_AT_ONCE:
        return None
    parts = [Plan(ids=ids)] if ids or not plans else []
    parts += [Plan(scans=scans, is_exact=is_exact)] if scans else []
    parts += [Plan(of_ids=one) for one in sorted(of_ids)]  # last: a snapshot forgets what a scan has passed
    return parts[0] if len(parts) == 1 else Plan(parts=tuple(parts))


def _hinted_plan(index: Index | None, spec: Spec, sort: Spec, collation: Collation | None) -> Plan:
    """Plan a query whose hint names this index. Without one, it reads by `_id`.

    As in MongoDB, a hint for a sparse or partial index returns only the documents in that index.
    """
    if index is None:
        return _choices((), spec, sort, collation)[0].plan
    found = _uses(index, spec, sort, collation, is_hinted=True)
    if not found:
        raise DocumentError(f"the index {index.name} of the hint cannot serve this query", _NO_PLAN)
    return _by_index(found[0])


def _uses(
    index: Index,
    spec: Spec,
    sort: Spec,
    collation: Collation | None,
    without_arrays: Ranges | None = None,
    *,
    is_hinted: bool = False,
) -> Sequence[IndexUse]:
    """List the ways in which the index serves the query. See `use_index` for the arguments.

    A multikey or wildcard index can have several. There are none if this process lacks the index's library version.
    """
    if not is_readable(index):
        return ()
    if index.kind:
        return OFFERS[index.kind](index, spec, collation) if index.kind in OFFERS else ()
    use = collated_use(index, spec, sort, collation, without_arrays, is_hinted=is_hinted)
    if use is None or use.is_exact or not index.is_multikey:
        return () if use is None else (use,)
    others = [collated_use(index, one, sort, collation) for one in _by_each_element(index, spec)]
    return list({one.ranges: one for one in (use, *others) if one is not None}.values())


def _by_each_element(index: Index, spec: Spec) -> list[Spec]:
    """Make variants of the filter, each with another of its conditions on an array first.

    Only one condition on an array can limit the ranges of an index, and among equals the first one does.
    """
    arrays = [path for place, (path, _) in enumerate(index.fields) if index.has_array(place)]
    conditions = [
        {path: one}
        for path, given in conjuncts(spec)
        if path in arrays
        for one in (conditions_in_all(given["$all"]) if is_operators(given) and list(given) == ["$all"] else [given])
    ]
    return [{"$and": [one, spec]} for one in conditions[1 : limits.VARIANTS_MAX]]


def _within_bounds(collection: Collection, spec: Spec, sort: Spec, bounds: Bounds, collation: Collation | None) -> Plan:
    """Plan a read of the hinted index from `min` to `max`. Raises DocumentError if the bounds do not fit it."""
    index = _hinted(collection, bounds.hint) if bounds.hint else None
    index = index or next((one for one in collection.indexes if one.name == ID_INDEX), None)  # in the default collation
    if index is not None and index.kind:
        raise DocumentError("The index chosen is not compatible with min/max", 51174)
    fields = index.fields if index is not None else (("_id", False),)
    if index is not None and index.collation is not None:
        bounds = collated_bounds(index, index.collation, bounds)
    ranges = (key_range(fields, bounds),)
    if collation != (index.collation if index is not None else None):
        sort = {}  # the keys have another order
    if index is None:
        is_sorted = next(iter(sort), None) == "_id"
        plan = Plan(of_ids=ranges[0], reverse=is_sorted and sort["_id"] == -1, is_sorted=is_sorted)
    else:
        order = 0 if index.is_multikey else order_of(index, sort, set())
        plan = Plan(scans=(Scan(index, ranges),), reverse=order < 0, is_sorted=order != 0)
    return plan._replace(is_exact=not spec, needs_filter=bool(spec), is_bounded=True)


def single_id(spec: Mapping[str, Any]) -> bytes | None:
    """Return the encoded `_id` if the filter requires one exact value of `_id`, and otherwise None.

    The filter can have further conditions, which the caller must still test. The result is also None for an array, a
    regular expression, a value that is too long for a key, and a filter with `$text`.
    """
    if "_id" not in spec or (len(spec) > 1 and search_of(spec) is not None):  # `$text` needs the plan of its index
        return None
    value = spec["_id"]
    if type(value) not in PLAIN_TYPES:
        if isinstance(value, Mapping):
            if len(value) == 1 and "$eq" in value:
                value = value["$eq"]
            elif any(name.startswith("$") for name in value):
                return None
        if isinstance(value, list | tuple) or type(value).__name__ in ("Regex", "Pattern"):
            return None
    encoded = encode_key(value)
    return encoded if is_exact(encoded) else None


def _by_index(found: IndexUse, ids: KeyRange = _ALL_IDS) -> Plan:
    """Build the plan for this use of an index. Entries whose `_id` is outside the range `ids` are skipped."""
    if not found.ranges:
        return Plan(ids=(), is_sorted=True)  # no value satisfies the filter
    if not found.order and found.merge is not None:
        return Plan(scans=found.merge.scans, reverse=found.merge.order < 0, is_sorted=True, is_exact=found.is_exact)
    test = found.test if ids == _ALL_IDS else (found.test or EntryTest())._replace(low_id=ids.low, high_id=ids.high)
    return Plan(
        scans=(Scan(found.by, found.ranges, 0, test),),
        reverse=found.order < 0,
        is_sorted=found.order != 0,
        is_exact=found.is_exact,
    )


def _by_id(found: Sequence[Interval] | None, sort: Spec, *, has_filter: bool) -> Plan:
    """Build a plan that reads at least the documents whose `_id` is in the intervals `found`, or all for None.

    If each interval is one value, the plan reads just these. Otherwise it scans from the first interval to the last.
    """
    first = next(iter(sort), "")
    is_sorted = first in ("_id", TIES)
    reverse = is_sorted and sort[first] == -1
    if found is None or (found and type(found[0].low) is MinKey and type(found[-1].high) is MaxKey):
        return Plan(reverse=reverse, is_sorted=is_sorted, is_exact=not has_filter, needs_filter=has_filter)
    if all(sort_key(one.low) == sort_key(one.high) for one in each(found)):
        ids = tuple(encode_key(one.low) for one in each(found[::-1] if reverse else found))
        return Plan(ids=ids, is_sorted=is_sorted)
    ranges = [one.key_range() for one in each(found)]
    return Plan(of_ids=KeyRange(ranges[0][0], ranges[-1][1]), reverse=reverse, is_sorted=is_sorted)


def _hinted(collection: Collection, hint: str | Spec | Index) -> Index | None:
    """As `hinted_index`, but a client's hint for an index that leaves out null gives its companion."""
    index = hinted_index(collection, hint)
    if index is not None and index.allows_many_nulls and not isinstance(hint, Index):
        return next(iter(companions_of(index, collection.usable_indexes)), None)
    return index


def _value(found: IndexUse) -> _Value:
    is_unique = found.by.is_unique and found.points == len(found.by.fields)
    is_sorted = found.order != 0 or found.merge is not None
    return _Value(is_unique, found.points, found.is_limited and not found.is_wide, is_sorted)
