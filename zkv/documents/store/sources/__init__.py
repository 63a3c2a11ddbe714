"""Reads documents page by page along one path: by `_id`, in the order of `_id`, or through ranges of an index.

Begin with `sources`. The other sources merge, chain or order these. `planning` chooses which one a query uses.
"""
