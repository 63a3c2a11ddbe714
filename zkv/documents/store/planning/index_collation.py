"""Decides what an index can answer of a query, given the collation of each."""

from collections.abc import Mapping
from typing import Any

from zkv.documents.collation import Collation, fold, fold_filter, without_strings
from zkv.documents.collation.folding import has_string
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.layout.collection import Index
from zkv.documents.store.planning.index_ranges import IndexUse, Ranges, use_index
from zkv.documents.store.planning.min_max import Bounds


def collated_use(
    index: Index,
    spec: Mapping[str, Any],
    sort: Mapping[str, Any],
    collation: Collation | None,
    without_arrays: Ranges | None = None,
    **options: bool,
) -> IndexUse | None:
    """Find how the index serves the query, as `use_index` does, but with strings compared in `collation`.

    If the index has another collation, it serves only the conditions without strings, and no sort.
    """
    if index.collation != collation:
        found = use_index(index, without_strings(spec), {}, None, **options)
        return found._replace(is_exact=False) if found is not None else None
    if collation is None:
        return use_index(index, spec, sort, without_arrays, **options)
    folded, is_weaker = fold_filter(spec, collation)
    seen = index
    if index.partial_filter is not None:
        partial = fold_filter(index.partial_filter, collation)
        if partial.is_weaker:
            return None
        seen = index._replace(options={**index.options, "partialFilterExpression": partial.folded})
    found = use_index(seen, folded, sort, None, **options)
    return found._replace(by=index, is_exact=found.is_exact and not is_weaker) if found is not None else None


def collated_bounds(index: Index, collation: Collation, bounds: Bounds) -> Bounds:
    """Convert the strings in `min` and `max` to the collation keys that the index has. Raises DocumentError."""
    low, high = dict(bounds.low), dict(bounds.high)
    if collation.is_approximate and has_string([low, high]):
        what = f"min and max cannot have strings until the index {index.name} is rebuilt; validate says when that is"
        raise DocumentError(what, Code.IllegalOperation)
    return Bounds(bounds.hint, fold(low, collation), fold(high, collation))
