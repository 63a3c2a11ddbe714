"""Finds expired rows in the shards that a node leads, so that they can be deleted.

`due_rows` does this for one shard, with an `expiry_heap` of the earliest times and a scan for the rest; begin there.
`expiry_search` shares memory and time between the shards. `zkv.core.node.shard_clocks` proposes the deletions.
"""
