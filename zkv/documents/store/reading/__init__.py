"""Runs a planned query, and returns its results in batches.

Begin with `matches`, which filters and sorts what a source reads, and `cursors`, which forms the batches. `moments`
makes the requests of one read show the same moment. `id_cursor` is the shortcut for a query by `_id`.
"""
