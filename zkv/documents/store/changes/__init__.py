"""Records each operation together with its write, for change streams, and reads these rows back from the changefeed.

The changefeed of a shard has every row that a commit writes, in order. So a commit writes a few further rows, from
which a reader can replay its operations. Begin with `descriptions` and `journal`:

- A description says what an operation has done: see `descriptions`. `updated_fields` finds the changed fields of an
  update.
- The state of the document after the operation follows its description. That is the document's own row, or a copy if
  the same commit changes the document again: see `copies`. `journal` puts descriptions and states in order. A state
  without a description is an insert.
- The row of a large document only names its pieces. `pieces_of_large_events` finds pieces that a later write has
  deleted.
- `transaction_steps` records the order of a transaction's operations across buckets.
- `collection_event_notes` records what was done to a collection or its indexes. `reused_names` connects the collections
  that have had the same name.
- `feed` reads all these rows in order. The folder `change_streams` turns them into MongoDB's events.

A writer cannot know that no stream will ever read its commit, so these rows are always written. They take few bytes,
because the document's row is most of the event: an ordinary insert adds nothing. The shard adds the time of the commit.

Old rows have fewer fields. The number of events that a row makes must never change, because resume tokens count them.
"""
