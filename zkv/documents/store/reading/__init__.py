"""Runs a query on the documents as they are stored.

`plan_choice` chooses a plan, and `query_execution` filters, sorts and limits what the plan's source reads.
`read_consistency` makes the requests of one read show the same moment, if necessary on a snapshot (`snapshot_rows`).
"""
