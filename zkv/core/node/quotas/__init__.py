"""Keeps tables within their quotas, and decides which writes a full table or a full disk accepts.

`node_quotas` reports the size of each led shard (`shard_size`) to the coordinator, and gets the sums of the tables
back; begin there. Above its quota, a `limited_table` either evicts rows (`evictor`, `eviction_candidates`, `recency`)
or refuses writes that add data (`full_rule`, `growth`). `disk_allowance` applies the same rule to disks without space.
"""
