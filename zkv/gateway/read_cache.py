"""The read cache of a gateway. Only reads that need nothing but the present rows use it; a hit is linearizable."""

import asyncio
from typing import Any, TypeVar

from zkv.budget import PROCESS
from zkv.client.aio import AsyncClient, cache_of
from zkv.core.client.cache.read_cache import MISS
from zkv.core.client.request import KeyRequest
from zkv.gateway import limits

T = TypeVar("T")


def ask_cached(client: AsyncClient, read: KeyRequest[T], timeout_s: float) -> "asyncio.Future[T]":
    """As `client.ask`. After a hit, the future is done. The caller has checked the right to read."""
    found: Any = cache_of(client).answer(read) if len(read.items) <= limits.CACHED_READ_KEYS_MAX else MISS
    if found is MISS:
        return client.ask(read, timeout_s=timeout_s)
    result: asyncio.Future[T] = asyncio.get_running_loop().create_future()
    result.set_result(found)
    return result


def count_in_budget(client: AsyncClient) -> None:
    """Let the cached rows count for the process. What exceeds the default size needs further memory instead."""
    PROCESS.cached_bytes = lambda: min(client.cache_statistics().size_bytes, limits.READ_CACHE_BYTES)
