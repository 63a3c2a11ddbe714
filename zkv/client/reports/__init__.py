"""Runs reports in SQL with DuckDB, on a copy of collections in the caller's process.

`tables` and `columns` derive tables from models, and `catalogues` checks a query by `plans`, in one of the `planners`.
`runs` takes a copy from the `pool`, applies the batches of `zkv.documents.store.following` to it, and runs the query.
`results` converts the rows. Only `instances` imports DuckDB.

A report depends on no earlier call. Its tables follow from its text. DuckDB leaves out a call with a constant NULL, so
a plan is kept only for values with None in the same places, and not at all if another value has given such a NULL. A
table of the copy ends with its last part, and so with its tenant's ID. Its decimals have the scales of the present
rows. A query with `stats` or `setseed` gets a copy that is not kept.
"""
