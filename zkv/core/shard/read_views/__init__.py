"""The requests and replies of a read view: the rows of many shards as of one moment (rule 35).

`messages` explains the steps, and `spares` those that backups add. `zkv.core.node.read_views` serves them.
"""
