"""The requests that the Redis gateway sends to the cluster.

Begin with `cluster_rows`, which loads and commits rows for the engine. `row_readers`, `absence_checks`,
`small_commits`, `large_rows`, `snapshot_reads`, `keys_and_dbsize`, `flushes` and `table_drops` do parts of that work.
`pubsub` has the subscribers of this gateway, `pubsub_relay` carries messages between gateways, and `events` follows the
changefeeds for keyspace events.
"""
