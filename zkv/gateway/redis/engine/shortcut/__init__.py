"""The shortcut: it sends the most frequent commands on short strings to the cluster without an execution.

Begin with `shortcut`, whose `start` is the only call that a connection makes. It passes GETs to `reads`, and SET, INCR
and similar commands to `writes`. `caller` declares what both need from a connection. `pipelines_by_shard` divides the
SETs of a pipeline by shard, and `group_commit` commits them. `shared_puts` joins the single SETs of many connections.
The shortcut handles only the usual case. In any other case it has no effect, and the connection executes the commands
like all others.
"""
