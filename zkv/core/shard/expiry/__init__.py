"""Rows with a TTL: the replicated shard clock, and the deletion of expired rows (rule 34).

`records` explains the clock and defines its entries; begin there. `expirations` keeps the clock, `visibility` decides
which rows a reader still sees, and `deletions` applies the entries. `merged_rows` converts times between the clocks of
two shards. `old_records` handles expiry times that are stored in metadata records, and not in their rows.
"""
