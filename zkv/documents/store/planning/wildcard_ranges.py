"""Decides which key ranges of a wildcard index a filter needs, for each path that the index covers."""

from collections.abc import Mapping, Sequence
from typing import Any

from zkv.documents.collation import Collation
from zkv.documents.meter import each
from zkv.documents.query import Interval, intervals
from zkv.documents.query.index_ranges import is_wide
from zkv.documents.store.indexes.wildcard import PATH, has_path
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.collection import Index
from zkv.documents.store.planning.index_collation import collated_use
from zkv.documents.store.planning.index_ranges import IndexUse
from zkv.documents.values import sort_key
from zkv.documents.values.order import NULL, OBJECT


def wildcard_offers(index: Index, spec: Mapping[str, Any], collation: Collation | None) -> Sequence[IndexUse]:
    """List the ways in which a wildcard index serves the filter: one for each usable path, the best first.

    For one path, it works like an ordinary index that has no entries for objects and missing fields.
    """
    paths = [path for path, found in each(intervals(spec).items()) if _has_values(found) and has_path(index, path)]
    uses = [use for path in paths if path != PATH and (use := _of_path(index, spec, path, collation)) is not None]
    uses.sort(key=lambda use: (use.points, use.is_limited, not use.is_wide), reverse=True)
    return uses[: limits.VARIANTS_MAX]


def _has_values(found: Sequence[Interval]) -> bool:
    ranks = [(sort_key(one.low)[0], sort_key(one.high)[0], one) for one in each(found)]
    return all(
        low > NULL and (low > OBJECT or high < OBJECT or (one.high == {} and not one.includes_high))
        for low, high, one in ranks
    )


def _of_path(index: Index, spec: Mapping[str, Any], path: str, collation: Collation | None) -> IndexUse | None:
    at = index.fields.index((PATH, False)) + 1
    fields = (*index.fields[:at], (path, index.fields[at][1]), *index.fields[at + 1 :])
    ordinary = index._replace(kind="", fields=fields, is_multikey=True)
    found = collated_use(ordinary, {**spec, PATH: path.encode()[: limits.WILDCARD_PATH_BYTES]}, {}, collation)
    if found is None or found.points + found.is_limited <= at:
        return None
    wide = found.points == 1 and is_wide(intervals(spec)[path])
    return IndexUse(index, found.ranges, found.points - 1, found.is_limited, is_wide=wide)
