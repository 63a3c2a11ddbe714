"""The Python clients: the public classes, and the sockets and threads that serve them.

The decisions are in `zkv.core.client`, which does no I/O. Begin with `client.py`: each method builds a request and
gives it to the I/O thread (`io_thread`), which runs the router over the sockets (`socket_loop`). A blocking call can
also take a shortcut over a connection of its own thread (`lanes`). `aio.py` and the modules `async_*` do the same in an
asyncio event loop. `runners` runs operations of several requests, and `guards` refuses wrong uses of a client.
"""
