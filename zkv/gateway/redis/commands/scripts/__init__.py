"""Lua scripts and functions. They run in worker processes, and the gateway executes their commands.

Begin with `runner`, which runs a client's scripts on a worker from the `pool`, and answers each `redis.call` from the
working set. `worker_handles` is the gateway's end of a worker. In the worker process, `worker_main` passes requests to
`lua_states`, which has the Lua states. `messages` defines what both sides exchange.
"""
