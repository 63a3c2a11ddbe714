"""Clients of a Redis Cluster and of Sentinels, and subscribers that all gateways must count."""

import asyncio
from collections.abc import Sequence
from functools import partial
from random import Random
from typing import Any, Final

from zkv.gateway.redis.model.rows import SLOTS
from zkv.gateway.redis.protocol import limits
from zkv.lab.loads.driver import Driver, ErrorReply, RedisConnection, Unanswered, Words
from zkv.lab.loads.load import PATIENT_S, Scale, Step, WrongReply, persist
from zkv.lab.loads.redis_load import RedisLoad, success_of

_REDIRECTS_MAX: Final = 16  # as in the common clients
_COUNTERS: Final = [f"redirected:{number}" for number in range(6)]
_CHANNELS: Final = ("left", "right")


def _gateway_of(host: str) -> int:
    return int(host.removeprefix("gateway")) - 1


class Failover(RedisLoad):
    """Increments counters as a Redis Cluster client does, and subscribes to channels.

    A redirected increment must have no effect, and redirections must end. After the faults, all gateways must agree on
    the hash slots, the replicas and the number of subscribers.
    """

    name = "redis failover"

    def __init__(self, driver: Driver, rng: Random, scale: Scale) -> None:
        super().__init__(driver, rng, scale)
        self._done = 0
        self._unknown = 0
        self._subscribers: list[tuple[str, RedisConnection]] = []

    def steps(self) -> Sequence[Step]:
        """Return the steps of two clients that increment, and of one that subscribes."""
        return [self._increment, self._increment, self._subscribe]

    async def _ask(self, gateway: int, mode: str, words: Words) -> Any:
        connection = await self.driver.redis(gateway, mode)
        try:
            return (await connection.send([words], PATIENT_S))[0]
        finally:
            await connection.close()

    async def _increment(self) -> None:
        gateway, words = self.gateway(), ("INCR", self.rng.choice(_COUNTERS))
        try:
            for _ in range(_REDIRECTS_MAX):
                reply = await self._ask(gateway, "cluster", words)
                if not isinstance(reply, ErrorReply) or not reply.text.startswith("MOVED"):
                    success_of(reply, words)
                    self._done += 1
                    return
                gateway = _gateway_of(reply.text.split()[2].partition(":")[0])
        except Unanswered as error:
            self._unknown += error.effect != "none"
            raise
        raise WrongReply(f"{words} was redirected {_REDIRECTS_MAX} times")

    async def _subscribe(self) -> None:
        if self._subscribers and self.rng.random() < 0.45:
            await self._subscribers.pop(self.rng.randrange(len(self._subscribers)))[1].close()
            return
        channel, connection = self.rng.choice(_CHANNELS), await self.driver.redis(self.gateway())
        [reply] = await connection.send([("SUBSCRIBE", channel)], PATIENT_S)
        if reply != ["subscribe", channel, 1]:
            await connection.close()
            raise Unanswered(str(reply), "none")
        self._subscribers.append((channel, connection))

    async def check(self) -> None:
        """Check the counters, and what each gateway reports about the gateways and subscribers."""
        total = sum([int(value or 0) for value in await persist(partial(self.call, "MGET", *_COUNTERS))])
        if not self._done <= total <= self._done + self._unknown:
            self.fail(f"the counters have {total} after {self._done} increments and {self._unknown} without a reply")
        await asyncio.sleep(2 * limits.SUBSCRIBERS_KNOWN_S)
        for gateway in range(self.driver.gateways):
            await persist(partial(self._check_gateway, gateway))

    async def _check_gateway(self, gateway: int) -> None:
        count = self.driver.gateways
        ranges = await self._ask(gateway, "cluster", ("CLUSTER", "SLOTS"))
        owners = [_gateway_of(owner[0]) for _, _, owner in ranges]
        if owners != [*range(count)] or sum([last - first + 1 for first, last, _ in ranges]) != SLOTS:
            raise Unanswered(f"gateway {gateway} has the slots {ranges}", "none")
        replicas = await self._ask(gateway, "sentinel", ("SENTINEL", "REPLICAS", "mymaster"))
        if len(replicas) != count - 1:
            raise Unanswered(f"gateway {gateway} names the replicas {replicas}", "none")
        counted = success_of(await self._ask(gateway, "", ("PUBSUB", "NUMSUB", *_CHANNELS)), "NUMSUB")[1::2]
        connected = [channel for channel, connection in self._subscribers if await _is_open(connection)]
        if counted != [*map(connected.count, _CHANNELS)]:
            self.fail(f"gateway {gateway} counts {counted} subscribers, but these are connected: {connected}")

    async def close(self) -> None:
        """Close all connections, also those of the subscribers."""
        await super().close()
        for _, connection in self._subscribers:
            await connection.close()


async def _is_open(connection: RedisConnection) -> bool:
    try:
        await connection.receive(0.001)
    except Unanswered:
        return False
    return True
