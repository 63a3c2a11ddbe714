"""The replicated state of one shard, and the requests and log entries that change it.

All code here gives the same result on every replica. `commands` and `atomic_batch` define the requests of clients,
which travel in request groups (`request_groups`). `state_machine` applies committed entries; begin there. It applies
each write once (`sessions`), and changes rows through `shard_rows`. `key_layout` says how all is stored in the engine.
Each subpackage has the messages and replicated state of one feature; what only the leader does for it is in
`zkv.core.node`.
"""
