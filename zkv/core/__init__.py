"""The decisions of the key-value store and of what is built on it, without I/O.

No module here opens a socket or a file, or reads a clock or a random source. A process passes in messages and the time,
and gets back what to write and to send. `zkv.server` and `zkv.client` do that I/O, and the simulator runs the same code
with a simulated network and disk.

The packages build on each other. `raft` is one replica of a Raft group, and `shard` is the state machine that it
replicates. `multiraft` runs all replicas of a process. `node`, `coordinator` and `client` are the three kinds of
process, and `protocol` has the messages between them. `apps` builds work queues, tasks, tenants and the cache on the
requests of a client. Begin with `node/turn.py`. "Rule N" in a comment refers to docs/internals/invariants.md.
"""
