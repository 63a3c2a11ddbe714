"""Records each operation with its write, for change streams, and reads these rows back from the changefeed.

The changefeed of a shard has every row that a commit writes, in order. So a commit replays its operations as rows:

- A description says what an operation has done: `records`. `differences` gives it the changed fields of an update.
- The state of the document after the operation follows. That is the document's own row, or, if the same commit changes
  the document again, a copy: `copies`. `journal` puts both in order. A state without a description is an insert.
- The row of a large document only names its pieces. `kept_pieces` finds those that a later write has deleted.
- `steps` gives the operations of a transaction their order across buckets.
- `notes` says what was done to a collection or its indexes. `succession` connects the collections of one name.

No writer can know that no stream will read its commit, so all of this is always written. It takes few bytes, because
the document's row is most of the event: a plain insert adds nothing. Only the time of a write depends on a hint, see
`clock`. Release 0.3.0 reads and writes the same rows, with fewer fields. It makes the same number of events from each
row, so a resume token of either release holds in the other.

The folder `change_streams` turns these rows into MongoDB's events.
"""
