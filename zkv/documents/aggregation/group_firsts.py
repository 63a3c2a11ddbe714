"""Recognizes a `$group` that needs only one document of each group."""

from collections.abc import Mapping
from typing import Any, NamedTuple

from zkv.documents.aggregation.stage import Find, ParsedStages
from zkv.documents.meter import each
from zkv.documents.query.expression_ranges import is_field, operation

Order = tuple[tuple[str, bool], ...]  # the pairs (path, descending)


class Firsts(NamedTuple):
    """Of the documents with equal values at `paths`, the first in this `order` suffices. Without an order, any does."""

    paths: tuple[str, ...]
    order: Order


def group_firsts(query: Find, stages: ParsedStages) -> Firsts | None:
    """Return which results of the query suffice for these valid stages, or None if they may need all."""
    if not stages or stages[0][0] != "$group" or query.skip or query.limit:
        return None
    spec = stages[0][1]
    key = spec["_id"]
    fields = list(key.values()) if isinstance(key, Mapping) and not operation(key)[0] else [key]
    orders = {_order_of(accumulator, query.sort) for name, accumulator in each(spec.items()) if name != "_id"}
    if not fields or not all(map(is_field, fields)) or len(orders) > 1 or () in orders:
        return None
    return Firsts(tuple(field[1:] for field in fields), next(iter(orders), ()))


def _order_of(accumulator: Mapping[str, Any], sort: Mapping[str, Any]) -> Order:
    """Return the order whose first document gives the accumulator's value. It is empty if there is none."""
    ((name, argument),) = accumulator.items()
    if name in ("$top", "$bottom") and not sort:
        sort = argument["sortBy"]
    elif name not in ("$first", "$last"):
        return ()
    if not all(direction in (1, -1) for direction in sort.values()):
        return ()
    return tuple((path, (direction == -1) != (name in ("$last", "$bottom"))) for path, direction in sort.items())
