"""How Redis keys lie in the rows of zkv, and their values in memory.

Each key has a metadata row with its type and expiry time. A short string is in that row. A collection has the root of a
tree of pages there, and further pages in rows of their own. Begin with `rows` for this encoding. Then read `view`:
handlers work on a working set as if all keys were in memory, and it raises an exception of `missing` for a row that is
not. `store` declares what the layer `cluster` must provide. `collections`, `page_tree` and `tree_writes` have the
collections, and `rdb` has the format of Redis's own snapshots.
"""
