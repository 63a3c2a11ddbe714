"""BSON values: their order, the values at a path, and keys that sort as the values do.

Begin with `order`, whose `sort_key` defines all comparisons. `collated` does the same under the collation of a query.
`keys` encodes a value as bytes with that order, for the keys of rows. `paths` and `indexed_values` follow dotted paths
through arrays, and `metadata` implements `$meta` in pipelines.
"""

from zkv.documents.values.indexed_values import index_entries, index_values
from zkv.documents.values.keys import encode_key, is_exact
from zkv.documents.values.order import MISSING, sort_key
from zkv.documents.values.paths import lookup

__all__ = ["MISSING", "encode_key", "index_entries", "index_values", "is_exact", "lookup", "sort_key"]
