"""Keeps MongoDB's collections in the table `documents`, for the MongoDB gateway and the Python client.

Every operation is a generator that yields requests to zkv and is sent their results, so this package has no I/O. Begin
with `document_store`, which has all operations. The folders are layers, and each imports only those after it:
`change_streams`, `operations`, `spreading`, `index_builds`, `writing`, `reading`, `planning`, `sources`, `indexes`,
`capped` and `views`, `catalogue`, `changes`, `layout`. `transactions` and `document_snapshot` run the same operations,
and answer their requests themselves.
"""
