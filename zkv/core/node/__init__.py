"""A data node: it serves the requests of clients from its replicas, and follows the coordinator's commands.

`turn.run_turn` is one pass of the event loop; begin there. It calls `node.Node`, which routes each message.
`request_service` accepts writes and proposes them, `pending_writes` answers them when they are applied, and
`read_service` serves reads. `shortcuts` runs the most frequent turns with less work. `registration` and
`coordinator_orders` talk to the coordinator. Each subpackage has the leader's part of one feature; the replicated part
is in `zkv.core.shard`.
"""
