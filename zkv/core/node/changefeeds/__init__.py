"""Serves changefeeds at a node.

`change_reads` returns the changes that a shard has kept, or waits for the next; begin there. `retention` decides how
long a shard keeps its changes, and `history_cleaner` deletes those that no replica needs. `start_pauses` lets a new
feed begin between transactions. `waiting_reads` decides which reads a write wakes, by the `history_indexes`.
"""
