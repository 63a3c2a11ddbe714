"""The Raft consensus algorithm for one Raft group, without I/O.

`replica.Replica` is one member; begin there. It takes messages and the time, and returns a `ready.Ready` with what to
write, send and apply. `log` keeps its entries, and `election` its term, vote and timer. While it leads, `leader` tracks
each peer (`progress`), sends appends (`append_sender`, `thrifty`) and holds the lease for reads (`leader_lease`,
`read_index`). `hibernation` stops the heartbeats of an idle Raft group.
"""
