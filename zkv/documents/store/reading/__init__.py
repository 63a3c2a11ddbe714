"""Runs a query, and returns its results in batches.

Begin with `query_execution`, which chooses a plan and then filters, sorts and limits what the plan's source reads.
`cursors` and `pipeline_cursor` form the batches of a reply. `read_consistency` makes the requests of one read show the
same moment, if necessary on a snapshot (`snapshot_rows`). `id_cursor` is the shortcut for a query by `_id`.
"""
