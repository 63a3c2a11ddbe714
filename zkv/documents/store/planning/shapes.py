"""Plans each shape of query once. Later queries of the shape only put their values into the ranges of its plans.

A shape is the paths, the operators and the types of the values of a filter, with the sort. Only a filter that compares
fields with ordinary scalars has one. All candidates are kept, so `plan_comparison` still chooses by what each reads.
"""

from collections.abc import Hashable, Sequence
from datetime import datetime
from itertools import takewhile
from math import isfinite
from typing import Any, Final, NamedTuple

from bson import Binary, Int64, ObjectId

from zkv.documents.query import intervals, is_plain
from zkv.documents.query.normal_form import conjuncts
from zkv.documents.store.caches.plan_cache import RecentPlans
from zkv.documents.store.layout.collection import GUARD_FIELDS, NOT_NULL, Collection, Index
from zkv.documents.store.planning.candidate_plans import make_plans
from zkv.documents.store.planning.index_ranges import COMPARISONS, WHOLE_LENGTH_MAX, key_ranges_for, point_range
from zkv.documents.store.planning.plan import Plan
from zkv.documents.store.planning.special_indexes import Spec
from zkv.documents.store.sources.sources import Scan

_ITEMS_MAX: Final = 8  # fields of a filter or a sort, and values of `$in`
_PATHS_LENGTH_MAX: Final = 512  # of a filter and its sort together
_ORDINARY: Final = frozenset((int, Int64, bool, ObjectId, datetime, type(None)))


class _Template(NamedTuple):
    """A plan without its scan of `by`. It serves all values whose ranges have this `form`: see `key_ranges_for`.

    If the filter has only equalities, as for a unique key, the values of the fields `equal` alone give the one range.
    """

    plan: Plan
    by: Index
    form: object
    equal: Sequence[tuple[str, bool]]


def plans_by_shape(
    cache: RecentPlans, collection: Collection, spec: Spec, sort: Spec, *, has_limit: bool
) -> list[Plan]:
    """List the candidates of a valid query without a hint or a collation, as `make_plans` does."""
    shape = _shape_of(spec, sort)
    key = collection.family, shape, has_limit
    indexes, templates = cache.shapes.get(key, (None, ()))
    if indexes == collection.indexes and (plans := _filled(templates, spec)):
        return plans
    plans = make_plans(collection, spec, sort, None, None, has_limit=has_limit)
    if shape is not None and all(map(_is_one_scan, plans)) and not _values_choose_indexes(collection, spec):
        cache.learn_shape(key, (collection.indexes, _templates(plans, spec)))
    return plans


def _shape_of(spec: Spec, sort: Spec) -> Hashable | None:
    if "_id" in spec or len(spec) > _ITEMS_MAX or len(sort) > _ITEMS_MAX:
        return None
    paths = "".join([*spec, *sort])
    if "$" in paths or len(paths) > _PATHS_LENGTH_MAX or not {*map(type, sort.values())} <= {int, float, Int64}:
        return None
    kinds = tuple(map(_condition_kind, spec.values()))
    return None if None in kinds else (tuple(spec), kinds, tuple(sort.items()))


def _condition_kind(condition: Any) -> Hashable | None:
    if type(condition) is not dict:
        return _value_kind(condition)
    if not condition or not condition.keys() <= COMPARISONS or len(condition.get("$in", ())) > _ITEMS_MAX:
        return None
    kinds: list[object] = []
    for name, operand in condition.items():
        kinds += [name, *map(_value_kind, operand if name == "$in" else [operand])]
    return None if None in kinds else tuple(kinds)


def _value_kind(value: Any) -> type | None:
    """The type of a value, or None if the planner treats it differently from others of that type."""
    kind = type(value)
    if kind is str or kind is bytes or kind is Binary:
        return kind if len(value) < WHOLE_LENGTH_MAX else None
    return kind if kind in _ORDINARY or (kind is float and isfinite(value)) else None


def _is_one_scan(plan: Plan) -> bool:
    """Whether the plan scans one ordinary index, and has the filter's values only in the ranges of that scan."""
    if plan.reader is not None or len(plan.scans) != 1:
        return False
    [scan] = plan.scans
    return scan == Scan(scan.by, scan.ranges) and not scan.by.kind and scan.by.collation is None


def _values_choose_indexes(collection: Collection, spec: Spec) -> bool:
    """Whether a partial index may serve some values of this shape and not others."""
    partials = [one.partial_filter for one in collection.indexes if one.partial_filter and one.fields != GUARD_FIELDS]
    # The types in a shape decide whether it implies NOT_NULL.
    paths = [path for one in partials for path, condition in conjuncts(one) if condition != NOT_NULL]
    return any(path in spec or path.startswith("$") for path in paths)


def _templates(plans: Sequence[Plan], spec: Spec) -> list[_Template]:
    """Make a template of each plan, or of none unless filling them gives these plans again."""
    ranges = intervals(spec, has_arrays=False)
    templates = []
    for plan in plans:
        [scan] = plan.scans
        keys, form = key_ranges_for(scan.by, spec, ranges)
        if keys != scan.ranges:
            return []
        equal = list(takewhile(lambda field: field[0] in spec, scan.by.fields)) if is_plain(spec) else []
        is_point = point_range(equal, spec) == keys
        templates.append(_Template(plan._replace(scans=()), scan.by, form, equal if is_point else ()))
    return templates


def _filled(templates: Sequence[_Template], spec: Spec) -> list[Plan]:
    """The plans for the values of this filter. There are none if these values give ranges of another form."""
    ranges = None
    plans = []
    for plan, index, known, equal in templates:
        keys = point_range(equal, spec)
        if keys is None:
            ranges = ranges or intervals(spec, has_arrays=False)
            keys, form = key_ranges_for(index, spec, ranges)
            if form != known:
                return []
        plans.append(plan._replace(scans=(Scan(index, keys),)))
    return plans
