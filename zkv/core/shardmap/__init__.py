"""The shard map: the tables, the nodes, and which shard on which nodes has which keys.

Coordinators decide the map; nodes and clients keep copies. `messages` defines it and its deltas; begin there.
`shard_map` is the indexed copy in memory, and `map_follower` keeps a copy up to date. `partitioner` turns a key into
the partition key by which its shard is found. `slots` and `key_groups` say where a shard may begin.

A table must continue the row versions of a dropped one with its name. Its first shards begin them at their range
version, so the map needs no field for that. Such a table has large range versions.
"""
