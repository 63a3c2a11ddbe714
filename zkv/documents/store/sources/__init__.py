"""Reads documents page by page along one access path: by `_id`, in the order of `_id`, or through an index.

Begin with `sources`, which has the interface `Source` and these three paths. `dropped_collection_checks` checks during
each read that the cached collection is still valid. Most other modules wrap a source: they merge buckets, keep an
order, or fetch the pieces of large documents. The two prefilters discard entries and documents cheaply. The folder
`planning` chooses the sources of a query.
"""
