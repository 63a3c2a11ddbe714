"""The read cache of a client, with the clock of its process."""

from collections.abc import Callable
from typing import Any, Final

from zkv import limits
from zkv.client import guards
from zkv.client.arguments import deadline_after
from zkv.core.client.cache.read_cache import MISS, CacheStatistics, ReadCache
from zkv.core.client.request import KeyRequest
from zkv.errors import InvalidRequest
from zkv.net.clock import now_ms


class ClientCache:
    """The callers' side of the read cache: it adds the clock and the check for a fork. Any thread may use it.

    A forked child gets no hits, because only its parent receives the invalidations. Arguments from users have wide
    types here, because compiled code would raise TypeError in place of InvalidRequest.
    """

    def __init__(self, cache: ReadCache, clock: Callable[[], int] = now_ms) -> None:
        self.is_on = cache.capacity > 0
        self._cache = cache
        self._clock = clock
        self._process = guards.current_process()

    def answer(self, request: KeyRequest[Any], timeout_s: Any = None) -> Any:
        """Return the result of a read if all its keys are cached. Otherwise return MISS; see `ReadCache.answer`."""
        if timeout_s is not None:
            deadline_after(timeout_s, 0)  # a hit refuses an invalid one, too
        if self._process.is_forked_child:
            return MISS
        return self._cache.answer(request, self._clock())

    def stored(self, table: str, key: bytes) -> Any:
        """Return a cached row in its stored form, without its TTL. After MISS, build a request and call `answer`."""
        return MISS if self._process.is_forked_child else self._cache.stored(table, key, self._clock())

    def statistics(self) -> CacheStatistics:
        """Return the cache's counters. In a forked child they are all 0."""
        return (ReadCache(0) if self._process.is_forked_child else self._cache).statistics()


NO_CACHE: Final = ClientCache(ReadCache(0))


def checked_capacity(cache: object, *, direct: object) -> int:
    """Check the argument `cache` of a client, and return it as a number of bytes. Raises InvalidRequest."""
    if type(cache) is not int or cache < 0 or 0 < cache < limits.CACHE_BYTES_MIN:
        raise InvalidRequest(f"cache must be 0 or a number of at least {limits.CACHE_BYTES_MIN} bytes, not {cache!r}")
    if cache and not direct:
        raise InvalidRequest("a cache needs connections to the leaders", advice="leave out `direct=False` or `cache`")
    return cache
