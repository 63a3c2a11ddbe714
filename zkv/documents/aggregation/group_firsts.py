"""Recognizes a `$group` that needs only one document of each group."""

from collections.abc import Mapping
from typing import Any, NamedTuple

from zkv.documents.aggregation.stage import Find, ParsedStages
from zkv.documents.aggregation.tallies import counting_of, key_paths
from zkv.documents.meter import each

Order = tuple[tuple[str, bool], ...]  # the pairs (path, descending)


class Firsts(NamedTuple):
    """Of the documents with equal values at `paths`, the first in this `order` suffices. Without an order, any does.

    With `counts`, it must also tell for how many documents it stands.
    """

    paths: tuple[str, ...]
    order: Order
    counts: bool = False


def group_firsts(query: Find, stages: ParsedStages) -> Firsts | None:
    """Return which results of the query suffice for these valid stages, or None if they may need all."""
    if not stages or stages[0][0] not in ("$group", "$sortByCount") or query.skip or query.limit:
        return None
    name, spec = stages[0]
    if (counting := counting_of(stages)) is not None and (name != "$group" or len(spec) > 1):
        return None if query.sort else Firsts(counting.paths, (), counts=True)
    if name != "$group":
        return None
    paths = key_paths(spec["_id"])
    orders = {_order_of(accumulator, query.sort) for field, accumulator in each(spec.items()) if field != "_id"}
    if not paths or len(orders) > 1 or () in orders:
        return None
    return Firsts(paths, next(iter(orders), ()))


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
