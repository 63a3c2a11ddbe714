"""Runs reports in SQL with DuckDB, on a copy of collections in the caller's process.

`tables` and `columns` derive tables from models, and `catalogues` checks a query by `plans`, in one of the `planners`.
`runs` takes a copy from the `pool`, applies the batches of `zkv.documents.store.following` to it, and runs the query.
`results` converts the rows. Only `instances` imports DuckDB.
"""
