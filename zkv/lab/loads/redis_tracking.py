"""Redis clients that cache keys with CLIENT TRACKING, and clients that change the keys."""

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import partial
from random import Random
from typing import Any, Final

from zkv.lab.loads.driver import Driver, ErrorReply, RedisConnection, Unanswered, Words
from zkv.lab.loads.load import PATIENT_S, Scale, Step
from zkv.lab.loads.redis_load import RedisLoad, success_of

_Read = tuple[str, ...]  # a command, whose second word is its key
_STEPS_OF_KEY: Final = 3  # after so many writes a key is left alone, so a missed invalidation stays visible
_DELIVERY_S: Final = 60.0  # how long invalidations may take after the last fault


@dataclass(slots=True)
class _Cache:
    connection: RedisConnection
    replies: dict[_Read, Any] = field(default_factory=dict)

    def takes(self, message: Any) -> bool:
        """Return whether the message is an invalidation, and if so, drop the cached replies for its keys.

        An invalidation with None in place of its keys drops all cached replies.
        """
        if not isinstance(message, list):
            return False
        names = message[1]
        self.replies = (
            {} if names is None else {read: reply for read, reply in self.replies.items() if read[1] not in names}
        )
        return True


class Tracking(RedisLoad):
    """A client keeps each reply until its invalidation. After the last fault, no reply in a cache may stay stale."""

    name = "redis tracking"

    def __init__(self, driver: Driver, rng: Random, scale: Scale) -> None:
        super().__init__(driver, rng, scale)
        self._caches: dict[int, _Cache] = {}  # by gateway
        self._writes = 0

    def steps(self) -> Sequence[Step]:
        """Return the steps of a writer, and of a caching reader at each gateway."""
        return [self._write, *(partial(self._read, gateway) for gateway in range(self.driver.gateways))]

    def _keys(self) -> tuple[str, str]:
        number = self._writes // _STEPS_OF_KEY
        return f"tracked string {number}", f"tracked hash {number}"

    async def _write(self) -> None:
        self._writes += 1
        (string, hash_), value, ttl_ms = self._keys(), self.unique(), self.rng.choice((20, 300, 2_000))
        on_string = self.rng.choice([("SET", string, value), ("SET", string, value, "PX", ttl_ms), ("DEL", string)])
        await self.call(*on_string)
        expiry: list[Words] = [("HPEXPIRE", hash_, ttl_ms, "FIELDS", 1, "f")] * self.rng.randrange(2)
        await self.pipeline([("HSET", hash_, "f", value, "other", ""), *expiry])

    async def _read(self, gateway: int) -> None:
        cache = self._caches.pop(gateway, None) or await self._new_cache(gateway)  # dropped with its connection
        string, hash_ = self._keys()
        for read in (("GET", string), ("HGET", hash_, "f")):
            [reply] = await cache.connection.send([read], PATIENT_S)
            while cache.takes(reply):
                reply = await self._next(cache.connection)
            if not isinstance(reply, ErrorReply):
                cache.replies[read] = reply
        self._caches[gateway] = cache

    async def _next(self, connection: RedisConnection) -> Any:
        """Wait for the next message. Unlike in `receive`, a timeout raises Unanswered, so None is a null reply."""
        try:
            async with asyncio.timeout(PATIENT_S):
                return await connection.receive(2 * PATIENT_S)
        except TimeoutError:
            await connection.close()
            raise Unanswered("no reply", "none") from None

    async def _new_cache(self, gateway: int) -> _Cache:
        connection = await self.driver.redis(gateway)
        success_of(await connection.send([("HELLO", 3), ("CLIENT", "TRACKING", "ON")], PATIENT_S), "CLIENT TRACKING")
        return _Cache(connection)

    async def _is_fresh(self, cache: _Cache, read: _Read) -> bool:
        try:
            while cache.takes(await cache.connection.receive(0.001)):
                pass
        except Unanswered:
            cache.replies.clear()
        try:
            return read not in cache.replies or bool(cache.replies[read] == await self.call(*read))
        except Unanswered:
            return False

    async def check(self) -> None:
        """Check that each cached reply is current, or gets invalidated."""
        loop = asyncio.get_running_loop()
        end_s = loop.time() + _DELIVERY_S
        for cache, read in [(held, read) for held in self._caches.values() for read in held.replies]:
            while not await self._is_fresh(cache, read):
                if loop.time() > end_s:
                    self.fail(f"a client still has the reply {cache.replies[read]!r} to {read} in its cache")
                    return
                await asyncio.sleep(0.5)

    async def close(self) -> None:
        """Close all connections, also those of the caching readers."""
        await super().close()
        for cache in self._caches.values():
            await cache.connection.close()
