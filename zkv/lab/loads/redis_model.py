"""One Redis client that sends each command to a random gateway, and compares each reply with a model.

So every gateway keeps rows that another one has changed, flushed or restored since. After a command with an unknown
effect, the client continues with new keys in the next database.
"""

import asyncio
from collections.abc import Sequence
from copy import deepcopy
from random import Random
from typing import Any, Final

from zkv.documents.store.operations.restores import SavedRow
from zkv.errors import ZkvError
from zkv.gateway.redis.model.tables import table_name
from zkv.lab.loads.backups import backup, restore
from zkv.lab.loads.driver import Driver, ErrorReply, Unanswered, Words
from zkv.lab.loads.load import PATIENT_S, Scale, Step, expect
from zkv.lab.loads.redis_load import RedisLoad, result_of, success_of

_DATABASES: Final = range(2, 16)
_TTL_MS: Final = 300
_WRONG_TYPE: Final = ErrorReply("WRONGTYPE Operation against a key holding the wrong kind of value")
_LIBRARY: Final = "#!lua name={0}\nredis.register_function('{0}', function() return '{1}' end)"

Value = list[str] | dict[str, int] | int


class Model(RedisLoad):
    """One client that compares the reply to each Redis command with a model of its keys."""

    name = "redis model"

    def __init__(self, driver: Driver, rng: Random, scale: Scale) -> None:
        super().__init__(driver, rng, scale)
        self.is_patient = True
        self._beginnings = 0
        self._begin()

    def _begin(self) -> None:
        self.database = _DATABASES[self._beginnings % len(_DATABASES)]
        self._beginnings += 1
        self._prefix = self.unique()
        self._values: dict[str, Value] = {}
        self._saved: tuple[dict[str, Value], list[SavedRow]] | None = None
        self._function: str | None = None  # what the loaded function returns

    def steps(self) -> Sequence[Step]:
        """Return the step of the only client."""
        return [self._step]

    async def _step(self) -> None:
        actions = {self._list: 10, self._hash: 8, self._number: 4, self._delete: 2, self._keys: 1, self._flush: 2}
        actions |= {self._expire: 1, self._watch: 1, self._use_function: 2, self._restore: 1, self._begin_twice: 1}
        try:
            for action in self.rng.choices([*actions], [*actions.values()], k=4):
                await action()
        except (Unanswered, ZkvError) as error:
            self._begin()
            raise Unanswered(str(error)) from error

    def _key(self, usual: str) -> str:
        """Return the key for values of the type `usual`. Sometimes return a random key, to provoke type errors."""
        return f"{self._prefix}:{usual if self.rng.random() < 0.9 else self.rng.choice(('list', 'hash', 'number'))}"

    async def _expect(self, wanted: object, *words: str | int) -> None:
        reply = result_of((await self.pipeline([words]))[0])
        if words[0] == "HGETALL" and isinstance(reply, list):
            reply = dict(zip(reply[::2], map(int, reply[1::2]), strict=True))
        expect(sorted(reply) if words[0] == "KEYS" else reply, wanted, words)

    async def _apply(self, before: Value, words: Words, after: Value | None, reply: object) -> None:
        """Send a command that expects a value of the type of `before`, and require the reply `reply`.

        The model then stores `after` as the key's value: None leaves the key unchanged, and an empty list or hash
        deletes it. A key of another type must cause WRONGTYPE instead.
        """
        key = str(words[1])
        if type(self._values.get(key, before)) is not type(before):
            await self._expect(_WRONG_TYPE, *words)
            return
        await self._expect(reply, *words)
        if after is not None:
            self._values[key] = after
        if after in ([], {}):
            del self._values[key]

    def _value(self, key: str, empty: Any) -> Any:
        value = self._values.get(key)
        return value if type(value) is type(empty) else empty

    async def _list(self) -> None:
        key = self._key("list")
        old, new = self._value(key, []), [self.padded(self.unique()) for _ in range(self.rng.choice((1, 1, 4)))]
        choices: list[tuple[Words, Value | None, object]] = [
            (("RPUSH", key, *new), old + new, len(old + new)),
            (("LPUSH", key, *new), new[::-1] + old, len(old + new)),
            (("RPUSHX", key, *new), old and old + new, len(old and old + new)),
            (("RPOP", key), old[:-1], old[-1] if old else None),
            (("LTRIM", key, 1, 30), old[1:31], "OK"),
            (("LRANGE", key, 0, -1), None, old),
        ]
        await self._apply(old, *self.rng.choice(choices))

    async def _hash(self) -> None:
        key, field = self._key("hash"), "f" + str(self.rng.randrange(6)) * (1 + self.scale.padding // 2)
        old = self._value(key, {})
        number = old.get(field, 0) + 1
        choices: list[tuple[Words, Value | None, object]] = [
            (("HINCRBY", key, field, 1), old | {field: number}, number),
            (("HSET", key, field, 1), old | {field: 1}, int(field not in old)),
            (("HSETNX", key, field, 5), {field: 5} | old, int(field not in old)),
            (("HDEL", key, field), {name: old[name] for name in old if name != field}, int(field in old)),
            (("HGETALL", key), None, old),
        ]
        await self._apply(old, *self.rng.choice(choices))

    async def _number(self) -> None:
        key = self._key("number")
        old = self._value(key, 0)
        if (choice := self.rng.random()) < 0.2:
            await self._expect("OK", "SET", key, 7)
            self._values[key] = 7
        elif choice < 0.6:
            await self._apply(old, ("INCR", key), old + 1, old + 1)
        else:
            await self._apply(old, ("GET", key), None, str(old) if key in self._values else None)

    async def _delete(self) -> None:
        key = self._key(self.rng.choice(("list", "hash", "number")))
        await self._expect(int(self._values.pop(key, None) is not None), "DEL", key)

    async def _keys(self) -> None:
        await self._expect(sorted(self._values), "KEYS", f"{self._prefix}:*")

    async def _flush(self) -> None:
        await self._expect("OK", "FLUSHDB")
        self._values.clear()

    async def _begin_twice(self) -> None:
        """Do nearly the same steps after each of two flushes or restores, as test suites do.

        If a key got the same version both times, a gateway would take its cached row for current, and reply wrongly.
        """
        key, is_flushed = f"{self._prefix}:number", self.rng.random() < 0.5
        for number in (10, 20):
            await (self._flush() if is_flushed else restore(self.driver.client, table_name(self.database), ()))
            await self._expect(number, "INCRBY", key, number)
        await self._expect(21, "INCR", key)
        self._values = {key: 21}

    async def _expire(self) -> None:
        """Give a key a TTL, wait until it has expired, and send a command that usually uses that key.

        Sometimes a backup from before the expiry is restored first, which must not revive the key.
        """
        kind, action = self.rng.choice([("list", self._list), ("hash", self._hash), ("number", self._number)])
        key = self._key(kind)
        await self._expect(int(self._values.pop(key, None) is not None), "PEXPIRE", key, _TTL_MS)
        rows = await backup(self.driver.client, table_name(self.database)) if self.rng.random() < 0.3 else None
        await asyncio.sleep(_TTL_MS / 1_000 + 0.002)
        if rows is not None:
            await restore(self.driver.client, table_name(self.database), rows)
        await action()

    async def _watch(self) -> None:
        """Check that a transaction fails if a watched key has changed, even if it was changed back."""
        key, is_changed = f"{self._prefix}:watched", self.rng.random() < 0.7
        async with self.connection() as connection:
            success_of((await connection.send([("WATCH", key)], PATIENT_S))[0], "WATCH")
            if is_changed:
                await self._expect("OK", "SET", key, 1)
                await self._expect(1, "DEL", key)
            reply = (await connection.send([("MULTI",), ("DEL", key), ("EXEC",)], PATIENT_S))[-1]
        if success_of(reply, "EXEC") is not None and is_changed:
            expect(reply, None, "EXEC after a change of a watched key")

    async def _use_function(self) -> None:
        if self._function is None or self.rng.random() < 0.4:
            self._function = self.unique()
            await self._expect(
                self._prefix, "FUNCTION", "LOAD", "REPLACE", _LIBRARY.format(self._prefix, self._function)
            )
        await self._expect(self._function, "FCALL", self._prefix, 0)

    async def _restore(self) -> None:
        client, table = self.driver.client, table_name(self.database)
        if self._saved is None or self.rng.random() < 0.3:
            self._saved = deepcopy(self._values), await backup(client, table)
        else:
            await restore(client, table, self._saved[1])
            self._values = deepcopy(self._saved[0])
