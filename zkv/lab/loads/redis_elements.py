"""Redis lists, hashes and streams with elements so large that they are stored in pieces, under tiny limits."""

import asyncio
from collections.abc import Sequence
from random import Random
from typing import Final

from zkv.lab.loads.driver import Driver, Unanswered
from zkv.lab.loads.load import Scale, Step, expect
from zkv.lab.loads.redis_load import RedisLoad

_LENGTHS: Final = (0, 90, 450, 450, 700)  # the simulator's MEMBER_BYTES_MAX lies between them
_ITEMS_MAX: Final = 4


class Elements(RedisLoad):
    """One client compares each reply of a random gateway with a model. Others compete for the jobs of a queue."""

    name = "redis elements"

    def __init__(self, driver: Driver, rng: Random, scale: Scale) -> None:
        super().__init__(driver, rng, scale)
        self.is_patient = True
        self._untaken: set[str] = set()  # jobs that were sent, and that no client has got
        self._begin()

    def _begin(self) -> None:
        self._list, self._hash, self._stream = [f"{kind}:{self.unique()}" for kind in ("list", "hash", "stream")]
        self._elements: list[str] = []
        self._fields: dict[str, str] = {}
        self._entries: list[object] = []

    def steps(self) -> Sequence[Step]:
        """Return the steps of the client with the model, and of two workers."""
        return [self._step, self._work, self._work]

    def _element(self) -> str:
        """Return a new element of random length. No two parts of it are alike, so a wrong offset shows."""
        name, length = self.unique(), self.rng.choice(_LENGTHS)
        return name + "".join([f",{place}" for place in range(length)])[:length]

    async def _work(self) -> None:
        job = self._element()
        self._untaken.add(job)
        await self.call("LPUSH", "large jobs", job)
        await asyncio.sleep(self.rng.random() * self.scale.pause_s)
        if (taken := await self.call("RPOP", "large jobs")) is not None:
            expect(taken in self._untaken, True, f"whether {taken} is a job that no client has got")
            self._untaken.remove(taken)

    async def _step(self) -> None:
        try:
            await self.rng.choice((self._on_list, self._on_list, self._on_hash, self._on_stream))()
        except Unanswered:
            self._begin()
            raise

    async def _on_list(self) -> None:
        key, elements = self._list, self._elements
        elements.append(self._element())
        expect(await self.call("RPUSH", key, elements[-1]), len(elements), "RPUSH")
        choice = self.rng.randrange(4)
        if len(elements) > _ITEMS_MAX:
            expect(await self.call("LPOP", key, 2), [elements.pop(0), elements.pop(0)], "LPOP")
        elif choice == 0:
            expect(await self.call("LREM", key, 1, elements.pop(self.rng.randrange(len(elements)))), 1, "LREM")
        elif choice == 1:
            elements.append(elements.pop(0))
            expect(await self.call("LMOVE", key, key, "LEFT", "RIGHT"), elements[-1], "LMOVE")
        elif choice == 2:
            self._list = f"list:{self.unique()}"
            await self.multi([("COPY", key, self._list), ("DEL", key)])
        expect(await self.call("LRANGE", self._list, 0, -1), elements, "LRANGE")

    async def _on_hash(self) -> None:
        field, value = f"f{self.rng.randrange(_ITEMS_MAX)}", self._element()
        replies = await self.multi([("HGET", self._hash, field), ("HSET", self._hash, field, value)])
        expect(replies[0], self._fields.get(field), "HGET before HSET")
        self._fields[field] = value
        found = await self.call("HGETALL", self._hash)
        expect(dict(zip(found[::2], found[1::2], strict=True)), self._fields, "HGETALL")

    async def _on_stream(self) -> None:
        fields = ["a", self._element(), "b", self._element()]
        added = await self.call("XADD", self._stream, "MAXLEN", 2, "*", *fields)
        self._entries = [*self._entries[-1:], [added, fields]]
        expect(await self.call("XRANGE", self._stream, "-", "+"), self._entries, "XRANGE")
