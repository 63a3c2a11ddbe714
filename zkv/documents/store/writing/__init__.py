"""Inserts, changes and deletes documents together with their index entries.

Begin with `insert`, or with `statements` for updates and deletes. A statement goes to `update_delete_by_id` if it names
one `_id`, to `update_delete_many` if it changes many documents, and else to `update_delete_one`. All of them then take
the same three steps: `update_and_upsert_effects` decides what becomes of a document, `row_operations` turns that into
conditional operations on rows, and `commits` sends these as one atomic write and repeats the attempt after a conflict.

`unique_keys` enforces unique indexes, and `reservation_after_conflicts` helps a write that keeps conflicting.
"""
