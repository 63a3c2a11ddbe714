"""Serves MongoDB drivers: translates their commands into operations of the document store.

`service` starts the gateway. A `connection` parses `frames` and gives each command to `dispatch`, which finds it in
`command_table`, builds a `Call` and runs its handler from `commands/`. The handler gets a generator of requests from
`zkv.documents.store`, and `time_limits` sends those requests to the cluster. `error_replies` chooses the code of a
failure.

`cursors`, `transactions` and `snapshots` keep the state that outlives a command, in the memory of this one gateway.
`replica_set` presents all gateways to drivers as one replica set. Begin with `dispatch` and `call`.
"""
