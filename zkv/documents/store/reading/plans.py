"""Chooses how a query reads its documents."""

from collections.abc import Mapping
from typing import Any

from zkv.documents.collation import Collation, fold, fold_filter, without_strings
from zkv.documents.errors import DocumentError
from zkv.documents.meter import each
from zkv.documents.query import intervals
from zkv.documents.store.collection import ID_INDEX, Collection, Index
from zkv.documents.store.reading.bounds import Bounds, Hint, key_range
from zkv.documents.store.reading.index_ranges import IndexUse, order_of, use_index
from zkv.documents.store.reading.kinds import OFFERS, OWN_PLANS
from zkv.documents.store.reading.plan import Plan
from zkv.documents.store.reading.sources import KeyRange, Scan
from zkv.documents.text.search import search_of
from zkv.documents.values import encode_key, is_exact, sort_key


def make_plan(
    collection: Collection,
    spec: Mapping[str, Any],
    sort: Mapping[str, Any],
    hint: Hint = None,
    collation: Collation | None = None,
) -> Plan:
    """The plan for a filter and an order. Raises DocumentError if there is no index of the hint."""
    for own_plan in OWN_PLANS:
        if (own := own_plan(collection, spec, sort, hint, collation)) is not None:
            return own
    if isinstance(hint, Bounds):
        return _within_bounds(collection, spec, sort, hint)
    by_bytes = spec if collation is None else without_strings(spec)
    encoded = single_id(by_bytes)
    if encoded is not None:
        return Plan(ids=(encoded,), is_sorted=True, is_exact=len(spec) == 1, needs_filter=len(spec) > 1)
    by_id = _by_id(by_bytes, sort if collation is None else {})
    if len(by_bytes) < len(spec):
        by_id = by_id._replace(is_exact=False, needs_filter=True)
    if hint:
        hinted = _hinted(collection, hint)
        found = _use(hinted, spec, sort, collation) if hinted is not None else None
        return by_id if found is None else _by_index(found)
    usable = [index for index in collection.ready_indexes if not index.options.get("hidden")]
    uses = [_use(index, spec, sort, collation) for index in usable]
    best = max((one for one in uses if one is not None), key=_value, default=None)
    if best is None or by_id.ids is not None or (by_id.of_ids != KeyRange() and not best.points):
        return by_id
    is_useful = best.points or best.is_limited or (sort and best.order and not by_id.is_sorted)
    return _by_index(best) if is_useful else by_id


def _use(
    index: Index, spec: Mapping[str, Any], sort: Mapping[str, Any], collation: Collation | None
) -> IndexUse | None:
    """How the index serves the query. In another collation, its strings are of no use."""
    if index.kind:
        return OFFERS[index.kind](index, spec, collation) if index.kind in OFFERS else None
    if index.collation != collation:
        found = use_index(index, without_strings(spec), {})
        return found._replace(is_exact=False) if found is not None else None
    if collation is None:
        return use_index(index, spec, sort)
    folded, patterns = fold_filter(spec, collation)
    found = use_index(index, folded, sort)
    return found._replace(is_exact=found.is_exact and not patterns) if found is not None else None


def _within_bounds(collection: Collection, spec: Mapping[str, Any], sort: Mapping[str, Any], bounds: Bounds) -> Plan:
    """Read a part of an index. Raises DocumentError if it has other fields."""
    index = _hinted(collection, bounds.hint) if bounds.hint else None
    if index is not None and index.kind:
        raise DocumentError("The index chosen is not compatible with min/max", 51174)
    fields = index.fields if index is not None else (("_id", False),)
    if index is not None and index.collation is not None:
        low, high = (fold(dict(values), index.collation) for values in (bounds.low, bounds.high))
        bounds = Bounds(bounds.hint, low, high)
    ranges = (key_range(fields, bounds),)
    if index is None:
        is_sorted = next(iter(sort), None) == "_id"
        plan = Plan(of_ids=ranges[0], reverse=is_sorted and sort["_id"] == -1, is_sorted=is_sorted)
    else:
        order = 0 if index.is_multikey else order_of(index, sort, set())
        plan = Plan(scans=(Scan(index, ranges),), reverse=order < 0, is_sorted=order != 0)
    return plan._replace(is_exact=not spec, needs_filter=bool(spec), is_bounded=True)


def single_id(spec: Mapping[str, Any]) -> bytes | None:
    """The encoded `_id` if the filter has a single one."""
    value = spec.get("_id")
    if len(spec) > 1 and search_of(spec) is not None:
        return None  # it needs the plan of its text index
    if isinstance(value, Mapping) and len(value) == 1 and "$eq" in value:
        value = value["$eq"]
    elif isinstance(value, Mapping) and any(name.startswith("$") for name in value):
        return None
    if "_id" not in spec or isinstance(value, list | tuple) or type(value).__name__ in ("Regex", "Pattern"):
        return None
    encoded = encode_key(value)
    return encoded if is_exact(encoded) else None


def _by_index(found: IndexUse) -> Plan:
    if not found.ranges:
        return Plan(ids=(), is_sorted=True)  # no value satisfies the filter
    return Plan(
        scans=(Scan(found.by, found.ranges),),
        reverse=found.order < 0,
        is_sorted=found.order != 0,
        is_exact=found.is_exact,
    )


def _by_id(spec: Mapping[str, Any], sort: Mapping[str, Any]) -> Plan:
    """Read by `_id`, or all documents."""
    is_sorted = next(iter(sort), None) == "_id"
    reverse = is_sorted and sort["_id"] == -1
    found = intervals(spec, has_arrays=False).get("_id")
    if found is None:
        return Plan(reverse=reverse, is_sorted=is_sorted, is_exact=not spec, needs_filter=bool(spec))
    if all(sort_key(one.low) == sort_key(one.high) for one in each(found)):
        ids = tuple(encode_key(one.low) for one in each(found[::-1] if reverse else found))
        return Plan(ids=ids, is_sorted=is_sorted)
    ranges = [one.key_range() for one in each(found)]
    return Plan(of_ids=KeyRange(ranges[0][0], ranges[-1][1]), reverse=reverse, is_sorted=is_sorted)


def _hinted(collection: Collection, hint: str | Mapping[str, Any]) -> Index | None:
    """The index of a hint; None: read by `_id`."""
    if hint == ID_INDEX or (isinstance(hint, Mapping) and next(iter(hint), "") in ("_id", "$natural")):
        return None
    for index in collection.ready_indexes:
        if hint in (index.name, index.key_pattern):
            return index
    raise DocumentError("hint provided does not correspond to an existing index")


def _value(found: IndexUse) -> tuple[int, bool, bool]:
    """How good an index is for the query: single values are best, then ranges, then the order."""
    return found.points, found.is_limited, found.order != 0
