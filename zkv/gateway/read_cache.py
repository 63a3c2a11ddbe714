"""The read cache of a gateway.

A read uses the cache only if it needs nothing but the current rows. A cache hit is linearizable.
"""

import asyncio
from typing import Any

from zkv.budget import PROCESS
from zkv.client.aio import AsyncClient, cache_of
from zkv.core.client.cache.read_cache import MISS
from zkv.core.client.request import KeyRequest
from zkv.gateway import limits


def ask_cached[T](client: AsyncClient, read: KeyRequest[T], timeout_s: float) -> "asyncio.Future[T]":
    """Answer a read from the cache, or else send it with `client.ask`.

    After a cache hit, the returned future is already done. The caller must have checked the right to read.
    """
    found: Any = cache_of(client).answer(read) if len(read.items) <= limits.CACHED_READ_KEYS_MAX else MISS
    if found is MISS:
        return client.ask(read, timeout_s=timeout_s)
    result: asyncio.Future[T] = asyncio.get_running_loop().create_future()
    result.set_result(found)
    return result


def count_in_budget(client: AsyncClient) -> None:
    """Count the cached rows in the memory budget of the process, up to the default size of the cache.

    A larger cache needs memory in addition to that budget.
    """
    PROCESS.cached_bytes = lambda: min(client.cache_statistics().size_bytes, limits.READ_CACHE_BYTES)
