"""Serves MongoDB's change streams from what `changes` has recorded. Begin with `stream`.

A stream reads the changefeed of its collection, or of all. `row_events` turns the rows into events, `contents` gives
them MongoDB's fields, and `progress` their resume tokens. `checkpoints` finds the position of a time.

Each bucket has its own order, and in general there is none between buckets, because shards have no common clock. So
tokens cannot be compared. The events of several buckets are put in order only where a collection gets a name (`lanes`)
and within a transaction (`commits`).
"""
