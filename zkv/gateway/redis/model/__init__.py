"""How Redis keys are stored in the rows of zkv, and how their values look in memory.

Each key has a metadata row with its type and expiry time. A short string or a small collection is in that row. A larger
collection has the root of a tree of pages there, and its pages in rows of their own. Begin with `rows` for this
encoding.

Then read `working_set`. Handlers use a working set as if all keys were in memory, and it raises an exception of
`missing_rows` when it needs a row that is not loaded. `used_rows` keeps the loaded rows between attempts, and
`row_store` declares what the layer `cluster` must provide. `collections`, `page_tree` and `tree_writes` implement the
collections, and `rdb` has the format of Redis's own snapshots.
"""
