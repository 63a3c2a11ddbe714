"""Keeps MongoDB's collections in the table `documents`, for the MongoDB gateway and the Python client.

Every operation is a generator (`Steps`) that yields requests to zkv and is sent their results, so this package has no
I/O. Begin with `document_store` and `administration`, which have all operations, and with `layout.keys`, which lists
the rows and defines the terms. docs/internals/documents.md follows one write through the package.

The folders are layers, and each imports only the folders after it: `change_streams`, `operations`, `spreading`,
`writing`, `queries`, `copies` and `index_builds`, `reading`, `planning`, `sources`, `indexes`, `capped` and `views`,
`catalogue`, `caches` and `changes`, `layout`. `transactions` and `document_snapshot` run the same operations, but
intercept their requests and answer them from buffered writes (`overlay`) or from a snapshot. `following` feeds the
copies on which reports in SQL run.
"""
