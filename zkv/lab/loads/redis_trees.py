"""A sorted set and a list whose pages form trees of three or more levels, where the simulator makes pages tiny."""

import asyncio
from collections.abc import Sequence
from random import Random
from typing import Final

from zkv.core.client import admin
from zkv.errors import ZkvError
from zkv.gateway.redis.model.tables import table_name
from zkv.lab.loads.driver import Driver, Unanswered
from zkv.lab.loads.load import Scale, Step, expect, persist
from zkv.lab.loads.redis_load import RedisLoad

_ITEMS: Final = 60  # a new key gets so many items
_COUNTS_MAX: Final = 30
_CUTS_MAX: Final = 3
_SCAN_CALLS_MAX: Final = 500
_SCANNED_KEYS: Final = 25
_RESTORE: Final = "return redis.call('RESTORE', KEYS[1], 0, redis.call('DUMP', KEYS[1]), 'REPLACE')"


class Trees(RedisLoad):
    """One client compares each reply of a random gateway with a model. After an unknown effect, it takes new keys."""

    name = "redis trees"

    def __init__(self, driver: Driver, rng: Random, scale: Scale) -> None:
        super().__init__(driver, rng, scale)
        self.is_patient = True
        self._begin()

    def _begin(self) -> None:
        self._board, self._log = f"board:{self.unique()}", f"log:{self.unique()}"
        self._scores: dict[str, int] = {}
        self._elements: list[str] = []

    def steps(self) -> Sequence[Step]:
        """Return the step of the only client."""
        return [self._step]

    async def _step(self) -> None:
        try:
            if len(self._scores) < _ITEMS // 2 or len(self._elements) < _ITEMS // 2:
                await self._add(_ITEMS)
            actions = (self._change, self._read, self._trim, self._rename, self._scan, self._cut, self._restore)
            for action in self.rng.choices(actions, (4, 4, 3, 2, 1, 1, 1), k=3):
                await action()
        except (Unanswered, ZkvError) as error:
            self._begin()
            raise Unanswered(str(error)) from error

    def _ranked(self) -> list[str]:
        return sorted(self._scores, key=lambda member: (self._scores[member], member))

    async def _add(self, count: int) -> None:
        scores = {f"member:{self.rng.randrange(300)}": self.rng.randrange(4) for _ in range(count)}
        elements = [self.padded(self.unique()) for _ in range(count)]
        words = [word for member, score in scores.items() for word in (str(score), member)]
        replies = await self.multi([("ZADD", self._board, *words), ("RPUSH", self._log, *elements)])
        expect(replies, [len(scores.keys() - self._scores), len(self._elements) + count], "ZADD and RPUSH")
        self._scores |= scores
        self._elements += elements

    async def _change(self) -> None:
        await self._add(self.rng.choice((1, 5)))
        member = self.rng.choice([*self._scores])
        del self._scores[member]
        expect(await self.call("ZREM", self._board, member), 1, "ZREM")

    async def _read(self) -> None:
        ranked = self._ranked()
        for member in self.rng.sample(ranked, min(len(ranked), 1)):
            expect(await self.call("ZRANK", self._board, member), ranked.index(member), "ZRANK")
        expect(await self.call("ZRANGE", self._board, 0, -1), ranked, "ZRANGE")
        expect(await self.call("LRANGE", self._log, 0, -1), self._elements, "LRANGE")
        least = bool(ranked) + bool(self._elements)
        expect(min(await self.call("DBSIZE"), least), least, "DBSIZE, up to the keys of this load")

    async def check(self) -> None:
        """Check that DBSIZE agrees with KEYS."""
        await persist(self._count)

    async def _count(self) -> None:
        """Compare DBSIZE with KEYS once a second until they agree, and raise WrongReply after 30 tries.

        Other loads may still write, but a wrong count stays wrong.
        """
        for _ in range(_COUNTS_MAX):
            count, keys = await self.call("DBSIZE"), await self.call("KEYS", "*")
            if count == len(keys):
                return
            await asyncio.sleep(1)
        expect(count, len(keys), "DBSIZE")

    async def _trim(self) -> None:
        count = self.rng.randint(1, _ITEMS // 2)
        removed = [self._scores.pop(member) for member in self._ranked()[3 : 3 + count]]
        expect(await self.call("ZREMRANGEBYRANK", self._board, 3, 2 + count), len(removed), "ZREMRANGEBYRANK")
        self._elements = self._elements[count:-1]
        await self.call("LTRIM", self._log, count, -2)

    async def _rename(self) -> None:
        if self._elements:
            old, self._log = self._log, f"log:{self.unique()}"
            await self.call("RENAME", old, self._log)

    async def _restore(self) -> None:
        if self._scores:
            await self.call("EVAL", _RESTORE, 1, self._board)

    async def _scan(self) -> None:
        await self.rng.choice((self._scan_members, self._scan_keys))()

    async def _scan_keys(self) -> None:
        """Scan the keys of one hash tag, and often delete the key at the cursor. No remaining key may be missed."""
        prefix = f"{{scanned}}{self.unique()}:"
        left = [f"{prefix}{number:02}" for number in range(_SCANNED_KEYS)]
        await self.call("MSET", *[word for key in left for word in (key, "")])
        cursor, missed = "0", set(left)
        for _ in range(_SCAN_CALLS_MAX):
            words = ("SCAN", cursor, "MATCH", prefix + "*", "COUNT", 4)
            cursor, found = await self.call(*words) if self.rng.random() < 0.7 else (await self.multi([words]))[0]
            missed -= set(found)
            if cursor == "0":
                break
            if missed and self.rng.random() < 0.3:
                await self.call("DEL", min(missed))
                missed.remove(min(missed))
        expect((cursor, sorted(missed)), ("0", []), "the last cursor of SCAN, and the keys that it has missed")
        await self.call("DEL", *left)

    async def _scan_members(self) -> None:
        cursor, missed = "0", set(self._scores)
        for _ in range(_SCAN_CALLS_MAX):
            cursor, found = await self.call("ZSCAN", self._board, cursor, "COUNT", 15)
            missed -= set(found[::2])
            if cursor == "0":
                break
            await self._change()
            missed &= self._scores.keys()
        expect((cursor, sorted(missed)), ("0", []), "the last cursor of ZSCAN, and the members that it has missed")

    async def _cut(self) -> None:
        """Split the database's table at a random row, usually a page of a tree. A run does so at most three times."""
        client, table = self.driver.client, table_name(self.database)
        keys = [key async for key, _ in client.scan(table=table)]
        if keys and self.counts["cuts"] < _CUTS_MAX:
            self.counts["cuts"] += 1
            await client.ask(admin.cut_group(table, self.rng.choice(keys)))
