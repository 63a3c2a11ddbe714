"""The processes of nodes and coordinators: the sockets, disk, clock and signals around the decisions in `zkv.core`.

`run` starts a process from its `settings`, and turns errors into exit statuses. Begin with `node` or `coordinator`:
each runs an event loop, and gives the core's `run_turn` its input and output. `store` and `flusher` write to the disk,
and `peer_links` and `coordinator_link` reach the other processes. The other modules provide logs, metrics and probes,
some of which gateways share. `restarter` starts a process again after a crash.
"""
