"""The Python clients: the public classes, and the sockets and threads that serve them.

The decisions are in `zkv.core.client` and `zkv.core.apps`, which do no I/O. Begin with `client.py`: each method builds
a request and gives it to `io`, which has the sockets and threads. `aio.py` does the same in an asyncio event loop.
`runners` runs operations of several requests, and `guards` refuses wrong uses of a client. `app.py` and `async_app.py`
join documents, tasks, tenants and the cache to an app.

Each other folder is one subject. In it, `blocking` has the synchronous handles, and `aio` their asyncio twins.
"""
