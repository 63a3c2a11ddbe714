"""Defines capped collections, which keep their documents in the order of insertion and evict the oldest.

Begin with `rows`, which has the rows that record this order and the totals. `options` checks the limits. Other folders
use both: `writing.capped_writes` evicts, `sources.capped_source` reads in order, and `queries.tailable_cursors` has the
tailable cursors.
"""
