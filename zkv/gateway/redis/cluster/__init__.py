"""The requests that the Redis gateway sends to the cluster.

Begin with `cluster_rows`, which loads and commits rows for the engine. `row_readers`, `absent_rows`, `large_rows` and
`table_drops` do parts of that work. `pubsub` has the subscribers of this gateway, `peers` relays messages between
gateways, and `events` follows the changefeeds for keyspace events.
"""
