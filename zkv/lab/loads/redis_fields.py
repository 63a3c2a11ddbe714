"""A hash whose fields have TTLs (rule 72)."""

import asyncio
from collections.abc import Sequence
from random import Random
from typing import Final

from zkv.gateway.redis.model import rows as r
from zkv.gateway.redis.model.tables import table_name
from zkv.lab.loads.driver import Driver, Unanswered
from zkv.lab.loads.load import Scale, Step, expect, persist
from zkv.lab.loads.redis_load import RedisLoad

_FIELDS: Final = [f"field:{number}" for number in range(40)]
_TTL_MS: Final = 200
_LATER_MS: Final = 4_000_000_000_000
_NO_TTL: Final = -1


class Fields(RedisLoad):
    """One client changes a hash, and compares each reply with a model. After an unknown effect, it takes a new key.

    Another one reads the hash meanwhile, so that gateways compete to record an expiry.
    """

    name = "redis fields"

    def __init__(self, driver: Driver, rng: Random, scale: Scale) -> None:
        super().__init__(driver, rng, scale)
        self.is_patient = True
        self._begin()

    def _begin(self) -> None:
        self._key = f"fields:{self.unique()}"
        self._fields: dict[str, tuple[int, int]] = {}  # the values and the expiry times

    def steps(self) -> Sequence[Step]:
        """Return the steps of the client with the model, and of the reader."""
        return [self._step, self._look]

    async def _look(self) -> None:
        await self.call("HLEN", self._key)

    async def _step(self) -> None:
        actions = (self._set, self._increment, self._persist, self._expire, self._rename)
        try:
            for action in self.rng.choices(actions, (4, 2, 1, 3, 1), k=2):
                await action()
            await self._read()
        except Unanswered:
            self._begin()
            raise

    def _some(self) -> list[str]:
        return self.rng.sample(_FIELDS, self.rng.choice((1, 5, 25, len(_FIELDS))))

    async def _set(self) -> None:
        fields, time_ms = self._some(), self.rng.choice((_NO_TTL, _LATER_MS + self.rng.randrange(9)))
        option = () if time_ms == _NO_TTL else ("PXAT", str(time_ms))
        pairs = [word for field in fields for word in (field, "1")]
        expect(await self.call("HSETEX", self._key, *option, "FIELDS", len(fields), *pairs), 1, "HSETEX")
        self._fields |= dict.fromkeys(fields, (1, time_ms))

    async def _increment(self) -> None:
        field = self.rng.choice(_FIELDS)
        number, time_ms = self._fields.get(field, (0, _NO_TTL))
        expect(await self.call("HINCRBY", self._key, field, 1), number + 1, "HINCRBY")
        self._fields[field] = number + 1, time_ms

    async def _persist(self) -> None:
        fields = self._some()
        await self.call("HPERSIST", self._key, "FIELDS", len(fields), *fields)
        self._fields |= {field: (self._fields[field][0], _NO_TTL) for field in fields if field in self._fields}

    async def _expire(self) -> None:
        fields = self._some()
        wanted = [1 if self._fields.pop(field, None) else -2 for field in fields]
        expect(await self.call("HPEXPIRE", self._key, _TTL_MS, "FIELDS", len(fields), *fields), wanted, "HPEXPIRE")
        await asyncio.sleep(_TTL_MS / 1_000 + 0.002)

    async def _rename(self) -> None:
        if self._fields:
            old, self._key = self._key, f"fields:{self.unique()}"
            await self.call("RENAME", old, self._key)

    async def _read(self) -> None:
        key, fields = self._key, sorted(self._fields.items())
        reads = [
            (("HLEN", key), len(fields)),
            (("EXISTS", key), int(bool(fields))),
            (("HGETALL", key), [word for field, (number, _) in fields for word in (field, str(number))]),
            (
                ("HPEXPIRETIME", key, "FIELDS", str(len(_FIELDS)), *_FIELDS),
                [self._fields.get(field, (0, -2))[1] for field in _FIELDS],
            ),
        ]
        for words, wanted in self.rng.sample(reads, 2):
            expect(await self.call(*words), wanted, words[0])

    async def check(self) -> None:
        """Write a new hash whose fields expire, and check that they are deleted although no client uses the hash."""
        await persist(self._leave_fields)
        await persist(self._require_deleted)

    async def _leave_fields(self) -> None:
        self._begin()
        await self.call("HSET", self._key, *[word for field in _FIELDS for word in (field, "1")])
        await self.call("HPEXPIRE", self._key, _TTL_MS, "FIELDS", len(_FIELDS) - 1, *_FIELDS[1:])

    async def _require_deleted(self) -> None:
        row = await self.driver.client.get(r.metadata_key(self._key.encode()), table=table_name(self.database))
        if row is None or r.field_times(row).sweep_ms:
            raise Unanswered("the hash is missing, or still has its expired fields")
