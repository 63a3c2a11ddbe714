"""The coordinator group: the Raft group that the coordinators form among themselves.

`peers` finds the other coordinators, `bootstrap` agrees on the first membership, and `membership` changes it.
`map_state_machine` applies the log to the coordinator's state. `leadership` decides when this coordinator may act as
the leader. `coordinator.py` in the parent package calls them all; begin there.
"""
