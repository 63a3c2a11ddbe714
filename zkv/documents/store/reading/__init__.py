"""Runs a query on the documents as they are stored.

Begin with `query_execution`, which chooses a plan and then filters, sorts and limits what the plan's source reads.
`read_consistency` makes the requests of one read show the same moment, if necessary on a snapshot (`snapshot_rows`).
"""
