"""The messages between clients, nodes and coordinators, and the rules for exchanging them.

`frames` has the envelopes for shard requests and Raft traffic; begin there. The shard requests themselves are in
`zkv.core.shard`. `messages` has most messages of the coordinator, and each later feature has a module of its own.
`versions` decides which processes work together. `required_rights` and `client_access` decide which client may send a
message, and `coordinator_selector` to which coordinator it goes.
"""
