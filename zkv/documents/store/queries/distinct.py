"""Collects the different values of a field, for the command `distinct`."""

from functools import partial
from typing import Any

from zkv.documents.aggregation.stage import Memory
from zkv.documents.collation import fold
from zkv.documents.meter import each, ordered, tick
from zkv.documents.query import distinct_values
from zkv.documents.scalars.sizes import OBJECT_BYTES
from zkv.documents.store.copies import asks
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.reading.query_execution import Matches
from zkv.documents.values import sort_key
from zkv.documents.values.order import SortKey


def distinct(matches: Matches, path: str) -> Steps[list[Any]]:
    """Return the sorted values at the path in all matching documents, each value once."""
    matches.used_paths = frozenset((path,))
    return asks.at_one_moment(matches, asks.distinct(path), partial(_values, matches, path))


def _values(matches: Matches, path: str) -> Steps[list[Any]]:
    found: dict[SortKey, Any] = {}
    memory = Memory("distinct too big")
    while not matches.is_finished:
        page = yield from matches.next_page()
        for value in distinct_values(matches.shown(page, path), path):
            key = value if matches.collation is None else fold(value, matches.collation)
            tick()
            if (order := sort_key(key)) not in found:
                memory.add(value, OBJECT_BYTES)
                found[order] = value
    return [found[key] for key in each(ordered(found))]
