"""The handlers of the commands on keys, with about one module for each data type.

A handler is a function of a `Context` and its arguments, and returns a reply. It does no I/O, and the engine can call
it several times for one command. Begin with `registry`, which has `@command` and `Context`, and take `strings` as the
example. `scripts` runs Lua. Commands that use the state of a connection are in `server.sessions`.
"""
