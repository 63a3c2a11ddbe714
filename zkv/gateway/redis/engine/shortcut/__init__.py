"""The shortcut: the most frequent commands on short strings, as one request to the cluster and without an execution.

Begin with `shortcut`, whose `start` is the only call that a connection makes. It passes GETs to `reads`, and SET, INCR
and their kin to `writes`. `caller` declares what both need from a connection. `pipeline_parts` divides the SETs of a
pipeline by shard, and `write_groups` commits them. The shortcut knows only the usual case. In any other case it has no
effect, and the connection executes the commands as all others.
"""
