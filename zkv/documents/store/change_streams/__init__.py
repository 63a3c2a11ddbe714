"""Serves MongoDB's change streams from the rows that the folder `changes` has recorded.

Begin with `stream`. A stream reads the changefeed of its collection, or of the whole table, from where `start` or a
resume token says. `merged_feed` puts the commits of all shards in the order of their times, and `time_order` gives
their events the resume tokens. `row_events` turns the changed rows into events, and `event_fields` gives these
MongoDB's fields. `rights_after_rename` keeps a rename from showing changes to a user without the right.

`collection_watch` gives the same events to `watch` of the Python client, with the tokens of `watch_tokens`.

The folder `untimed` reads the changes that have no commit time.
"""
