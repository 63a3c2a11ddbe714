"""Lua scripts and functions. They run in worker processes, and the gateway executes their commands.

In the gateway: `runner` runs the scripts of a client, on a worker of the `pool`. In a worker: `engine` has the states
of Lua. Both sides know `messages`.
"""
