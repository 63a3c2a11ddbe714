"""Answers queries from a copy of their collection in this process, after one request has shown that it is fresh.

A warm query takes this path: `attempts.by_copy` finds the copy, `question` translates the query, `Copy.fresh` applies
the changes, and `answers` selects the documents. Whatever a copy declines or fails at is read from the nodes instead.

A `table` has the stored BSON, and `columns` with the `keys` of the fields that queries have used. Columns only narrow
the candidates: where their keys are not exact, the query's own filter and sort key decide. The `pool` decides by
`costs` which collections get a copy. docs/internals/copies.md explains the design.
"""
