"""The sockets and threads of the clients.

Begin with `socket_loop`, which runs the router over the sockets. `io_thread` runs that loop for a synchronous client,
and `async_io` for an asyncio client. A blocking call can also use a connection of its own thread (`lanes`).
"""
