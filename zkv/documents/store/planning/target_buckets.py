"""Decides which buckets can have the matches of a filter, from the same intervals by which plans read indexes."""

from collections.abc import Mapping, Sequence
from itertools import product
from math import prod
from typing import Any, Final

from zkv.documents.collation import Collation, without_strings
from zkv.documents.query import intervals
from zkv.documents.store.layout.collection import Collection
from zkv.documents.store.layout.placement import bucket_of_values
from zkv.documents.values import sort_key

_VALUES_MAX: Final = 100  # more values nearly always reach all buckets


def target_buckets(collection: Collection, spec: Mapping[str, Any], collation: Collation | None) -> Sequence[int]:
    """List the buckets to ask for a valid filter, in ascending order. There is at least one.

    A hash keeps no order, so only single values narrow the list. Under a collation, strings do not either.
    """
    everywhere = range(len(collection.prefixes))
    ranges = intervals(spec if collation is None else without_strings(spec), has_arrays=False)
    choices = []
    for path in collection.placement:
        found = ranges.get(path)
        if found is None or len(found) > _VALUES_MAX:
            return everywhere
        if any(one.low is not one.high and sort_key(one.low) != sort_key(one.high) for one in found):
            return everywhere
        choices.append([one.low for one in found])
    if prod(map(len, choices)) > _VALUES_MAX:
        return everywhere
    return sorted({bucket_of_values(collection, values) for values in product(*choices)}) or [0]
