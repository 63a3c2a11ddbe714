"""Redis clients that change keys, and subscribers of their keyspace events."""

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import partial
from random import Random
from typing import Final

from zkv.lab.loads.driver import Driver, RedisConnection, Unanswered
from zkv.lab.loads.load import PATIENT_S, Scale, Step
from zkv.lab.loads.redis_load import RedisLoad, success_of
from zkv.testing.checkers.cleared_list import Span

_DATABASE: Final = 5
_PREFIX: Final = f"__keyspace@{_DATABASE}__:"
_EVENTS: Final = ["rpush", "expired"]  # each key causes these events
_DELIVERY_S: Final = 60.0  # how long events may take to arrive after the last fault


@dataclass(slots=True)
class _Subscriber:
    """A subscriber and its events by key. `since_ns` is when it subscribed; `connection` is None once it is lost."""

    connection: RedisConnection | None
    since_ns: int
    events: dict[str, list[str]] = field(default_factory=dict)


class Events(RedisLoad):
    """Creates keys that expire. A subscriber must get each of their events once, unless it is disconnected."""

    name = "redis events"

    def __init__(self, driver: Driver, rng: Random, scale: Scale) -> None:
        super().__init__(driver, rng, scale)
        self.database = _DATABASE
        self._writes: dict[str, Span] = {}
        self._subscribers: list[_Subscriber] = []
        self._present: dict[int, _Subscriber] = {}  # by gateway
        self._is_set = False

    def steps(self) -> Sequence[Step]:
        """Return the steps of two writers, and of a subscriber at each gateway."""
        return [self._write, self._write, *(partial(self._listen, gateway) for gateway in range(self.driver.gateways))]

    async def _write(self) -> None:
        if not self._is_set:
            [reply] = await self.pipeline([("CONFIG", "SET", "notify-keyspace-events", "Klx")])
            self._is_set = success_of(reply, "CONFIG SET") is not None
        key = self.unique()
        write = self._writes[key] = Span(self.driver.now_ns())
        with self.recorded(write):
            await self.multi([("RPUSH", key, "x"), ("PEXPIRE", key, self.rng.choice((20, 300, 2_000)))])
        if self.rng.random() < 0.3:  # the gateway can find the key expired before its shard does
            await asyncio.sleep(0.02)
            await self.call("EXISTS", key)

    async def _listen(self, gateway: int) -> None:
        if gateway in self._present and self._present[gateway].connection is not None:
            await self._receive(self._present[gateway])
            return
        connection = await self.driver.redis(gateway)
        pattern = self.rng.choice((_PREFIX + "*", f"__keyspace@[{_DATABASE}]__:*"))  # the latter creates no table
        [reply] = await connection.send([("PSUBSCRIBE", pattern)], PATIENT_S)
        if reply != ["psubscribe", pattern, 1]:
            await connection.close()
            raise Unanswered(str(reply), "none")
        self._present[gateway] = _Subscriber(connection, self.driver.now_ns())
        self._subscribers.append(self._present[gateway])

    async def _receive(self, subscriber: _Subscriber) -> None:
        """Add the keyspace events that have arrived to the subscriber's record, or mark its connection as lost."""
        try:
            while subscriber.connection and (reply := await subscriber.connection.receive(0.001)) is not None:
                subscriber.events.setdefault(reply[2].removeprefix(_PREFIX), []).append(reply[3])
        except Unanswered:
            subscriber.connection = None

    def _wrong(self, subscriber: _Subscriber) -> dict[str, list[str]]:
        """Return, by key, the events that the subscriber has received, where they are not the expected ones.

        Events that are still to come count as missing, unless the connection is lost. Keys from before the subscription
        are exempt.
        """
        wrong = {}
        for key, write in self._writes.items():
            got = subscriber.events.get(key, [])
            if write.effect == "none":
                allowed: list[list[str]] = [[]]
            elif subscriber.connection is None:
                allowed = [_EVENTS[:count] for count in range(len(_EVENTS) + 1)]
            else:
                allowed = [_EVENTS] if write.effect == "done" else [_EVENTS, []]
            if write.began_ns > subscriber.since_ns and got not in allowed:
                wrong[key] = got
        return wrong

    async def check(self) -> None:
        """Wait for the last events, and check the events of each subscriber."""
        loop = asyncio.get_running_loop()
        end_s = loop.time() + _DELIVERY_S
        for subscriber in self._subscribers:
            await self._receive(subscriber)
            while self._wrong(subscriber) and subscriber.connection is not None and loop.time() < end_s:
                await asyncio.sleep(0.2)
                await self._receive(subscriber)
            for key, got in [*self._wrong(subscriber).items()][:1]:
                self.fail(f"a subscriber got {got} for the key {key}, whose write is {self._writes[key].effect}")

    async def close(self) -> None:
        """Close all connections, also those of the subscribers."""
        await super().close()
        for subscriber in self._subscribers:
            if subscriber.connection is not None:
                await subscriber.connection.close()
