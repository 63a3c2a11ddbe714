"""Inserts, changes and deletes documents together with their index entries.

Begin with `insert`, or with `statements` for updates and deletes. A statement goes to `update_delete_many` if it
changes many documents. Otherwise `update_delete_one` makes it a pending write for `write_queues`, to share a commit.
All take the same three steps: `update_and_upsert_effects` decides what becomes of a document, `row_operations` turns
that into conditional operations on rows, and `commits` sends these as one atomic write and repeats the attempt after a
conflict.

`reservation_after_conflicts` lets competing writes take turns.
"""
