"""The messages by which a client asks a leader to delay writes to some keys.

`messages` has the leases and grants of read caches, and `reservations` those of repeated transactions. None of this is
replicated: the leader keeps it in memory (`zkv.core.node.grants`).
"""
