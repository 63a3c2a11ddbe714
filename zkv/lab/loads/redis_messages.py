"""Redis clients that pass values on: a queue of jobs, a channel, and a list beside flushes."""

import asyncio
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import partial
from random import Random
from typing import Any, Final

from zkv.gateway.redis.model.tables import DATABASES
from zkv.lab.loads.driver import Driver, ErrorReply, RedisConnection, Unanswered, Words
from zkv.lab.loads.load import PATIENT_S, Scale, Step, WrongReply, persist, unpadded
from zkv.lab.loads.redis_load import RedisLoad, success_of
from zkv.testing.checkers import cleared_list
from zkv.testing.checkers.cleared_list import Span

_FLUSH_NS_MAX: Final = 60 * 10**9  # a flush without a reply has taken effect by then, or never does
_CREATION_S: Final = 0.05  # about the time to create a table
_DELIVERY_S: Final = 30.0  # how long messages may take to arrive after the last fault


class Queue(RedisLoad):
    """Producers push jobs and workers pop them, as with Celery. No job is taken twice, and none vanishes."""

    name = "redis queue"

    def __init__(self, driver: Driver, rng: Random, scale: Scale) -> None:
        super().__init__(driver, rng, scale)
        self._pushes: list[Span] = []
        self._pops: list[Span] = []

    def steps(self) -> Sequence[Step]:
        """Return the steps of one producer and two workers."""
        return [self._push, self._pop, self._pop]

    async def _push(self) -> None:
        jobs = tuple(self.unique() for _ in range(self.rng.choice((1, 1, 1, 2, 5))))
        self._pushes.append(Span(self.driver.now_ns(), elements=jobs))
        with self.recorded(self._pushes[-1]):
            await self.call("LPUSH", "jobs", *map(self.padded, jobs))

    async def _pop(self) -> None:
        kind = self.rng.choice(("RPOP", "BRPOP", "LMOVE"))
        if kind == "LMOVE":  # the job stays in the other list, so an unknown outcome loses nothing
            await self.call("LMOVE", "jobs", "jobs:taken", "RIGHT", "LEFT")
            return
        pop = Span(self.driver.now_ns())
        self._pops.append(pop)
        with self.recorded(pop):
            reply = await self.call(*(("RPOP", "jobs") if kind == "RPOP" else ("BRPOP", "jobs:urgent", "jobs", "0.2")))
        if reply is not None:
            pop.elements = (unpadded(reply if kind == "RPOP" else reply[1]),)

    async def check(self) -> None:
        """Check that each pushed job was taken once or is still there. Only a pop without a reply may lose one."""
        waiting, moved = await persist(partial(self.multi, [("LRANGE", key, 0, -1) for key in ("jobs", "jobs:taken")]))
        found = Counter([*map(unpadded, waiting + moved), *(job for pop in self._pops for job in pop.elements)])
        possible = {job for push in self._pushes if push.effect != "none" for job in push.elements}
        missing = [job for push in self._pushes if push.effect == "done" for job in push.elements if job not in found]
        self.fail(*(f"doubled: job {job} is there {count} times" for job, count in found.items() if count > 1))
        self.fail(*(f"job {job} was not pushed" for job in found if job not in possible))
        if len(missing) > (unknown := sum(pop.effect == "unknown" for pop in self._pops)):
            self.fail(f"lost: {missing} were pushed and are gone, but only {unknown} pops got no reply")


class Flushes(RedisLoad):
    """Clients append to a list of many pages and read it, while another flushes its database or all databases."""

    name = "redis flushes"

    def __init__(self, driver: Driver, rng: Random, scale: Scale) -> None:
        super().__init__(driver, rng, scale)
        self.database = 1
        self._appends: list[Span] = []
        self._flushes: list[Span] = []
        self._reads: list[Span] = []
        self._unused = [*range(2, DATABASES)]

    def steps(self) -> Sequence[Step]:
        """Return the steps of two writers, a reader, and a client that flushes."""
        return [self._append, self._append, self._read, self._flush]

    async def _append(self) -> None:
        append = Span(self.driver.now_ns(), elements=tuple(self.unique() for _ in range(self.rng.randint(1, 3))))
        self._appends.append(append)
        with self.recorded(append):
            await self.call("RPUSH", "log", *map(self.padded, append.elements))

    async def _read(self) -> None:
        read = Span(self.driver.now_ns())
        with self.recorded(read):
            read.elements = tuple(map(unpadded, await self.call("LRANGE", "log", 0, -1)))
        self._reads.append(read)

    async def _flush(self) -> None:
        if self.rng.random() > 5 / self.scale.key_uses:
            return
        kind = self.rng.choice(("FLUSHDB", "FLUSHALL", "MULTI")) if self.scale.may_flush_all else "FLUSHDB"
        if kind == "MULTI" and self._unused and all(flush.effect != "unknown" for flush in self._flushes):
            await self._flush_beside_first_key(self._unused.pop())
        else:
            await self._recorded_flush(self._flush_in_multi if kind == "MULTI" else partial(self.call, kind))

    async def _recorded_flush(self, send: Step) -> None:
        flush = Span(self.driver.now_ns())
        self._flushes.append(flush)
        try:
            with self.recorded(flush):
                await send()
        finally:
            flush.ended_ns = min(flush.ended_ns, flush.began_ns + _FLUSH_NS_MAX)

    async def _flush_in_multi(self) -> None:
        reply = (await self.pipeline([("MULTI",), ("FLUSHALL",), ("EXEC",)]))[-1]
        if isinstance(reply, ErrorReply) and "flushes at most" in reply.text:
            raise Unanswered(reply.text, "none")
        success_of(reply, "FLUSHALL in MULTI")

    async def _flush_beside_first_key(self, database: int) -> None:
        """Run FLUSHALL in a transaction while a client writes the first key of a new database, and then another key.

        A transaction never drops tables. The flush must not keep the first key and delete the later one.
        """

        async def in_both(first: Words, later: Words) -> list[Any]:
            commands = [("SELECT", database), first, ("SELECT", self.database), later]
            replies = await self.pipeline(commands)
            return [success_of(reply, command) for reply, command in zip(replies, commands, strict=True)][1::2]

        async def write() -> None:
            await in_both(("SET", "first", 1), ("SET", "later", database))

        async def flush() -> None:
            await asyncio.sleep(self.rng.random() * _CREATION_S)
            await self._recorded_flush(self._flush_in_multi)

        await self.call("SET", "later", 0)  # a new row would be a conflict
        await self.together([write, flush])
        if await in_both(("GET", "first"), ("GET", "later")) == ["1", None]:
            raise WrongReply(f"FLUSHALL has kept the first key of database {database}, and deleted a later key")

    async def check(self) -> None:
        """Read the list once more, and check all reads against the appends and flushes."""
        await persist(self._read)
        self.fail(*cleared_list.violations(self._appends, self._flushes, self._reads))


@dataclass(slots=True)
class _Subscriber:
    """A subscriber and its messages. `since_ns` is when it subscribed; `connection` is None once it is lost."""

    connection: RedisConnection | None
    since_ns: int
    messages: list[str] = field(default_factory=list)


class Channel(RedisLoad):
    """One client publishes. Each subscriber gets all later messages once and in order, until it is disconnected."""

    name = "redis channel"

    def __init__(self, driver: Driver, rng: Random, scale: Scale) -> None:
        super().__init__(driver, rng, scale)
        self._published: list[Span] = []
        self._subscribers: list[_Subscriber] = []
        self._present: dict[int, _Subscriber] = {}  # by gateway

    def steps(self) -> Sequence[Step]:
        """Return the steps of the publisher, and of a subscriber at each gateway."""
        return [self._publish, *(partial(self._listen, gateway) for gateway in range(self.driver.gateways))]

    async def _publish(self) -> None:
        self._published.append(message := Span(self.driver.now_ns(), elements=(self.unique(),)))
        with self.recorded(message):
            await self.call("PUBLISH", "news", self.padded(message.elements[0]))

    async def _listen(self, gateway: int) -> None:
        if gateway in self._present and self._present[gateway].connection is not None:
            await self._receive(self._present[gateway])
            return
        connection = await self.driver.redis(gateway)
        [reply] = await connection.send([("SUBSCRIBE", "news")], PATIENT_S)
        if reply != ["subscribe", "news", 1]:
            await connection.close()
            raise Unanswered(str(reply), "none")
        self._present[gateway] = _Subscriber(connection, self.driver.now_ns())
        self._subscribers.append(self._present[gateway])

    async def _receive(self, subscriber: _Subscriber) -> None:
        """Add the messages that have arrived to the subscriber's record, or mark its connection as lost."""
        try:
            while subscriber.connection and (reply := await subscriber.connection.receive(0.001)) is not None:
                subscriber.messages.append(unpadded(reply[2]))
        except Unanswered:
            subscriber.connection = None

    def _due(self, subscriber: _Subscriber) -> list[str]:
        later = [
            message
            for message in self._published
            if message.effect == "done" and message.began_ns > subscriber.since_ns
        ]
        return [message.elements[0] for message in later]

    def _is_lagging(self, subscriber: _Subscriber) -> bool:
        return subscriber.connection is not None and not set(self._due(subscriber)[-1:]) <= set(subscriber.messages)

    async def check(self) -> None:
        """Wait for the last messages, and check that each subscriber has got them in order and without gaps.

        Only acknowledged messages from after the subscription count. A disconnected subscriber may lack the last ones.
        """
        loop = asyncio.get_running_loop()
        end_s = loop.time() + _DELIVERY_S
        for subscriber in self._subscribers:
            while self._is_lagging(subscriber) and loop.time() < end_s:
                await asyncio.sleep(0.1)
                await self._receive(subscriber)
            due = self._due(subscriber)
            wanted = set(due)
            got = [message for message in subscriber.messages if message in wanted]
            if got != due[: len(got)] or self._is_lagging(subscriber):
                place = next((n for n, message in enumerate(got) if due[n : n + 1] != [message]), len(got))
                self.fail(f"a connected subscriber got {got[place : place + 3]}, not {due[place : place + 3]}")

    async def close(self) -> None:
        """Close all connections, also those of the subscribers."""
        await super().close()
        for subscriber in self._subscribers:
            if subscriber.connection is not None:
                await subscriber.connection.close()
