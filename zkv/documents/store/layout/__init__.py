"""Defines which rows hold a collection, and how documents and the outcomes of writes are encoded in them.

Begin with `keys`, which lists the rows, and `requests`, which builds the reads and atomic batches that the store sends
to zkv. `collection` is the catalogue's record of a collection and its indexes, and `buckets` chooses the bucket of a
document. `stored_documents` has the value of a document's row, and `large_values` splits a value that is too large for
one row. `retryable_writes` stores the outcome of a write, so that a driver can safely repeat it. The modules with
`bson` in their names encode and decode.

`id_field` and `document_size` refuse a document for its `_id` or its size. `retention_times` says how long outcomes and
changes are kept.
"""
