"""Serves MongoDB's change streams from what `changes` has recorded. Begin with `stream`.

A stream reads the changefeed of its collection, or of all. `row_events` turns the rows into events, `contents` gives
them MongoDB's fields, and `progress` their resume tokens. `checkpoints` finds the position of a time.

Each bucket has its own order, and there is none between buckets: shards have no common clock, and a stream does not
hold back the events of one shard for another. So tokens cannot be compared. Only where a collection gets a name,
`lanes` puts the events of several buckets in order.
"""
