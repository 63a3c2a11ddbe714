"""The past changes that a shard keeps for changefeeds and continuous backups.

`history` stores and drops them as entries are applied; begin there. `records` and `packs` have their stored form,
`messages` the requests, `sequence` decides what a limit of bytes drops, and `page` reads one reply. For a feed of
collections, `selection` says which keys it wants, `group_index` finds their changes, and `dropped_groups` whether one
is lost.
"""
