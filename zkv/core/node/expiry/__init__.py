"""Finds expired rows in the shards that a node leads, so that they can be deleted.

`due_rows` does this for one shard: it reads the next hints of the expiry index into an `expiry_heap`; begin there.
`expiry_search` follows the changes of leaders. `zkv.core.node.shard_clocks` proposes the deletions.
On every replica, `index_upkeep` builds and sweeps the hints. `hint_check` reads their rows for both.
"""
