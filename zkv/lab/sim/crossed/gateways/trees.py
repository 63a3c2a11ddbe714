"""The use "Redis trees": hashes, lists and sorted sets of many pages, which move between slots and databases.

Each family of keys (see `use.py`) has one type, and two names in each of two databases. The names have different slots.
"""

import asyncio
from collections.abc import Sequence
from functools import partial
from random import Random
from typing import Any, Final

from zkv.core.client import admin
from zkv.core.protocol.quotas import WhenFull
from zkv.documents.store.operations.restores import SavedRow
from zkv.errors import ZkvError
from zkv.gateway.redis.model.rows import SLOT_BYTES, metadata_key
from zkv.gateway.redis.model.tables import table_name
from zkv.lab.loads.backups import restore
from zkv.lab.loads.driver import ErrorReply, Unanswered, Words
from zkv.lab.loads.load import Step, WrongReply, persist
from zkv.lab.loads.redis_load import RedisLoad, result_of
from zkv.lab.sim.backups import State as Rows
from zkv.lab.sim.crossed import matrix
from zkv.lab.sim.crossed.coverage import Place, Shard
from zkv.lab.sim.crossed.gateways.tree_model import READS, Command, Value, comparable, execute
from zkv.lab.sim.crossed.gateways.use import Family, Use
from zkv.lab.sim.crossed.scene import Cause, Loss, Table
from zkv.testing.checkers.model_order import Change, Operation, State, emptying, removal

_DATABASES: Final = (0, 1)
_TABLES: Final = tuple(map(table_name, _DATABASES))
_TAGS: Final = ("{b}", "{a}")  # in the order of their slots
_ELEMENTS: Final = 16  # a new key gets so many elements
_CLIENTS: Final = 3
_TTL_S: Final = "3600"  # longer than a run
_QUOTAS_BYTES: Final = (200, 1_000)  # less than one key, and less than all
_EVICTION_S: Final = 20  # how long eviction may take to bring a database within its quota
_NEED_NO_ROOM: Final = ("DEL", "HDEL", "LTRIM", "ZREMRANGEBYRANK")
_POLL_S: Final = 0.25


class Trees(Use, RedisLoad):
    """Changes, moves and reads Redis collections of many pages, and records each command for the model."""

    name = matrix.REDIS_TREES

    def tables(self) -> dict[str, Table]:
        """Return the tables of the two databases. The gateways create them, also after a drop."""
        slot = metadata_key(_TAGS[1].encode())[: SLOT_BYTES - 1]
        return dict.fromkeys(_TABLES, Table(None, [slot], _QUOTAS_BYTES))

    async def prepare(self) -> None:
        """Create a key in each database, and split one of the tables between the two slots."""
        self.is_patient = True
        for database in _DATABASES:
            family = self.family()
            await self._send(family, [self._addition(family, Command(database, "", _names(family)[0]), _ELEMENTS)])
        table, spec = self.rng.choice([*self.tables().items()])
        await self.driver.client.split_table(table, spec.split_keys[0])

    def steps(self) -> Sequence[Step]:
        """Return the step that each client of this use repeats."""
        return [self._step] * _CLIENTS

    async def _step(self) -> None:
        family = self.family()
        if self.rng.random() < 0.3:
            await self._send(family, self.rng.sample(_reads(family), self.rng.choice((1, 2, 4))))
        else:
            await self._send(family, self._writes(family))

    async def call_alone(self) -> None:
        """Read a key, or add or remove one element, as a lone caller."""
        family = self.family()
        command, draw = self._source(family), self.rng.random()
        elements = family.guess.get(command.address, Value(())).elements
        if elements is not None and draw < 0.7:
            is_long = len(elements) > _ELEMENTS // 2
            command = _trim(family, command, elements[:1]) if is_long else self._addition(family, command, 1)
        await self._send(family, [command])

    def _source(self, family: Family, tables: Sequence[str] = _TABLES) -> Command:
        """Return a read of one of the family's keys in these tables. Prefer a key that is believed to exist."""
        reads = [read for read in _reads(family) if read.address[0] in tables]
        return self.rng.choice([read for read in reads if read.address in family.guess] or reads)

    def _writes(self, family: Family) -> list[Command]:
        source, draw = self._source(family), self.rng.random()
        other = self.rng.choice([read for read in _reads(family) if read != source])
        value: Value = family.guess.get(source.address, Value(()))
        if value.elements is None:
            return [source._replace(name="DEL", arguments=())]
        if len(value.elements) < _ELEMENTS // 2:
            expiry = [source._replace(name="EXPIRE", arguments=(_TTL_S,))] if draw < 0.4 else []
            return [self._addition(family, source, _ELEMENTS), *expiry]
        if draw < 0.15:
            return [_trim(family, source, value.elements[:1])]
        if draw < 0.4:
            return [_trim(family, source, value.elements[: self.rng.choice((1, 6))]), self._addition(family, other, 2)]
        if draw < 0.6:
            return [source._replace(name="MOVE", arguments=(str(1 - source.database),))]
        if draw < 0.75:
            return [_rename(family, source)]
        if draw < 0.8:
            return [source._replace(name="SET", arguments=("",))]  # which leaves the pages to the sweeper
        return [self._addition(family, source, 2)]

    def _addition(self, family: Family, key: Command, count: int) -> Command:
        elements = [self.padded(self.unique()) for _ in range(count)]
        name = ("HSET", "RPUSH", "ZADD")[_kind(family)]
        pairs = [(element if name == "HSET" else "0", element) for element in elements]
        words = elements if name == "RPUSH" else [word for pair in pairs for word in pair]
        return key._replace(name=name, arguments=tuple(words))

    async def _send(self, family: Family, commands: Sequence[Command]) -> list[Any]:
        """Send the commands as one operation, record it in the family's history, and return the replies.

        It also updates the family's guess of its keys. Raises Unanswered; a read that fails is not recorded.
        """
        places = [Place(table, metadata_key(key.encode())) for table, key in _addresses(commands)]
        operation = Operation(", ".join(map(str, commands)), _change(commands, None), self.scene.now_ns())
        is_read = all(command.name in READS for command in commands)
        with self.scene.coverage.using(self.name, places):
            if is_read:
                replies = await self._replies(commands)
                operation.effect, operation.ended_ns = "done", self.scene.now_ns()
            else:
                family.operations.append(operation)
                with self.writing(family, operation, places):
                    replies = await self._replies(commands)
        operation.text, operation.change = f"{operation.text} returned {replies}", _change(commands, replies)
        family.operations += [operation] if is_read else []
        for command, reply in zip(commands, replies, strict=True):
            _learn(family.guess, command, reply)
        return replies

    async def _replies(self, commands: Sequence[Command], offset: int = 0) -> list[Any]:
        """Send the commands, several as one transaction, and return their replies.

        `offset` is added to the number of each database.
        """
        lines: list[Words] = []
        for command in commands:
            lines += [("SELECT", command.database + offset), (command.name, command.key, *command.arguments)]
        if len(commands) == 1:
            replies = await self.pipeline(lines)
            if commands[0].name in _NEED_NO_ROOM and isinstance(replies[1], ErrorReply) and "OOM" in replies[1].text:
                raise WrongReply(f"a full table or disk has refused {commands[0]}: {replies[1].text}")
            replies = [*map(result_of, replies)]
        elif not isinstance(replies := result_of((await self.pipeline([("MULTI",), *lines, ("EXEC",)]))[-1]), list):
            raise WrongReply(f"EXEC of {lines} returned {replies}")
        return [*map(comparable, commands, replies[1::2])]

    async def flush(self, shard: Shard, rng: Random) -> None:
        """Send FLUSHDB for the shard's database.

        If that has more than FLUSH_ROWS_MAX rows, the gateway drops the table.
        """
        del rng
        operation = self.begin(self.shared, f"FLUSHDB of {shard.table}", emptying(shard.table))
        self.flushes.setdefault(shard.table, []).append(operation)
        with self.recorded(operation):
            reply = result_of((await self.pipeline([("SELECT", _TABLES.index(shard.table)), ("FLUSHDB",)]))[-1])
        if reply != "OK":
            raise WrongReply(f"FLUSHDB returned {reply}")

    async def rename(self, shard: Shard, rng: Random) -> None:
        """Rename a key of the shard's database, so that it moves to the other hash slot."""
        del rng
        family = self.family()
        await self._send(family, [_rename(family, self._source(family, [shard.table]))])

    def operations_of(self, loss: Loss, family: Family) -> list[Operation]:
        """Return the operations that model a loss: a drop empties the table, and an eviction may remove each key."""
        if loss.cause is Cause.DROP:
            return [Operation("a drop", emptying(loss.table), loss.began_ns, loss.ended_ns, "done", repeats=True)]
        changes = [_eviction((loss.table, name), loss.cause) for name in _names(family)]
        return [Operation("an eviction", change, loss.began_ns, loss.ended_ns, repeats=True) for change in changes]

    async def check(self) -> None:
        """Read all keys. Then require that eviction brings both databases within a quota, and leaves whole keys."""
        await self._read_all()
        quota_bytes = _QUOTAS_BYTES[0]
        for table in _TABLES:
            self.scene.begin_loss(table, Cause.EVICTION)
        await persist(lambda: self.driver.client.ask(admin.set_quota(_TABLES, quota_bytes, WhenFull.EVICT)))
        await self.together([partial(self._wait_for_room, database, quota_bytes) for database in _DATABASES])
        await self._read_all()

    async def _read_all(self) -> None:
        async def read(family: Family) -> None:
            await persist(partial(self._send, family, _reads(family)))

        await self.together([partial(read, family) for family in self.families])

    async def _wait_for_room(self, database: int, quota_bytes: int) -> None:
        """Wait until the database accepts a small key and its size is above 0 and within `quota_bytes`.

        Raises WrongReply if that has not happened after _EVICTION_S.
        """
        loop = asyncio.get_running_loop()
        end_s, outcome = loop.time() + _EVICTION_S, ""
        while loop.time() < end_s:
            try:
                await self._replies([Command(database, "SET", "small", ("",))])
                quotas = (await self.driver.client.ask(admin.quotas())).tables
            except (Unanswered, ZkvError) as error:
                outcome = str(error)
            else:
                [size] = [size for quota, size in quotas if quota.name == table_name(database)]
                if 0 < size <= quota_bytes:
                    return
                outcome = f"it has {size} bytes"
            await asyncio.sleep(_POLL_S)
        raise WrongReply(f"database {database} has no room {_EVICTION_S} s after a quota of {quota_bytes}: {outcome}")

    async def check_restore(self, rows: Rows, began_ns: int, ended_ns: int) -> None:
        """Restore a point into two further databases, and add their contents to the histories as reads."""
        offset = len(_DATABASES)
        for database, table in enumerate(_TABLES, offset):
            saved = [SavedRow(key, row.value, row.ttl_ms) for (name, key), row in rows.items() if name == table]
            await persist(partial(restore, self.driver.client, table_name(database), saved))
        tables = [table for table in _TABLES if not self.is_left_out(table, rows, began_ns, ended_ns)]
        for family in self.families if tables else ():
            reads = [read for read in _reads(family) if read.address[0] in tables]
            replies = await persist(partial(self._replies, reads, offset))
            text = f"a point had {replies} in {_addresses(reads)}"
            family.operations.append(Operation(text, _change(reads, replies), began_ns, ended_ns, "done"))


def _kind(family: Family) -> int:
    return family.number % len(READS)


def _names(family: Family) -> list[str]:
    return [f"{tag}{family.number}" for tag in _TAGS]


def _reads(family: Family) -> list[Command]:
    name = READS[_kind(family)]
    arguments = () if name == "HGETALL" else ("0", "-1")
    return [Command(database, name, key, arguments) for database in _DATABASES for key in _names(family)]


def _trim(family: Family, key: Command, first: tuple[str, ...]) -> Command:
    name, arguments = (
        ("HDEL", first),
        ("LTRIM", (str(len(first)), "-1")),
        ("ZREMRANGEBYRANK", ("0", str(len(first) - 1))),
    )[_kind(family)]
    return key._replace(name=name, arguments=arguments)


def _rename(family: Family, key: Command) -> Command:
    return key._replace(name="RENAME", arguments=tuple([name for name in _names(family) if name != key.key]))


def _addresses(commands: Sequence[Command]) -> list[tuple[str, str]]:
    """The tables and keys that the commands use."""
    targets = [command._replace(key=command.arguments[0]) for command in commands if command.name == "RENAME"]
    targets += [command._replace(database=1 - command.database) for command in commands if command.name == "MOVE"]
    return [command.address for command in (*commands, *targets)]


def _change(commands: Sequence[Command], replies: list[Any] | None) -> Change:
    """Model commands that have returned `replies`. If `replies` is None, any replies are possible."""
    return lambda state: [execute(state, command) for command in commands] == replies or replies is None


def _eviction(address: tuple[str, str], cause: Cause) -> Change:
    return removal(lambda key, value: key == address and (cause is Cause.EVICTION or value.has_ttl))


def _learn(guess: State, command: Command, reply: Any) -> None:
    execute(guess, command)
    if command.name in READS and reply:
        guess[command.address] = Value(tuple(dict.fromkeys(reply)) if isinstance(reply, list) else None)
    elif command.name in READS:
        guess.pop(command.address, None)
