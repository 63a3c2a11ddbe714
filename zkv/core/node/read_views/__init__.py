"""A node's part of a read view: the rows of many shards as of one moment, for snapshots and backups.

`read_views` pauses the writes of a shard briefly and pins its state; begin there. `pinned_shard` serves all pinned rows
page by page, and `pinned_changes` only those that have changed since a backup's last point. `spare_pins` pins
the same state on followers, for backups.
"""
