"""Runs many Raft replicas in one process, with one log and one flush for all of them.

`multiraft.MultiRaft` passes messages to the replicas, collects their log writes for `group_commit`, and applies
committed entries; begin there. `replica_lifecycle` creates and deletes replicas, `restart` loads them from disk, and
`snapshots` streams their state to other nodes. `link_monitor` and `hibernation` watch the other nodes. Nodes and
coordinators both use this package, each with its own state machine (`interfaces`).
"""
