"""Queries: filters, projections and sort orders, each compiled once into a function.

Begin with `filter`. It compiles the operators on each field with `conditions`, and finds the field's values through
arrays with `path_search`. `projection` and `sort` do the rest of a `find`. For the store's planner, `normal_form`
gives a filter one spelling, `index_ranges` derives from that the intervals that an index must search, and
`used_paths` lists the fields to decode.
"""

from zkv.documents.query.distinct import distinct_values
from zkv.documents.query.filter import EVERYTHING, Filter, compile_filter, is_plain
from zkv.documents.query.index_ranges import intervals
from zkv.documents.query.interval_algebra import Interval
from zkv.documents.query.projection import compile_projection
from zkv.documents.query.sort import compile_sort
from zkv.documents.query.upsert_fields import equalities

__all__ = [
    "EVERYTHING",
    "Filter",
    "Interval",
    "compile_filter",
    "compile_projection",
    "compile_sort",
    "distinct_values",
    "equalities",
    "intervals",
    "is_plain",
]
