"""Serves MongoDB's change streams from the rows that the folder `changes` has recorded.

Begin with `stream`. A stream reads the changefeed of its collection, or of the whole table. `row_events` turns the
changed rows into events, `event_fields` gives these MongoDB's fields, and `progress` their resume tokens.
`start_at_time` finds the position for `startAtOperationTime`, and `clock_comparison` decides whether that time is
reliable. `rights_after_rename` keeps a rename from showing changes to a user without the right.

Each bucket has its own order of changes. In general there is no order between buckets, because shards have no common
clock, and so resume tokens cannot be compared. The events of several buckets are put in order only where a collection
gets a name (`order_across_buckets`), and within a transaction (`transaction_order`).
"""
