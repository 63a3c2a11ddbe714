"""Redis clients that share keys: lists that only grow, registers, a bank and hot keys."""

import asyncio
from collections.abc import Sequence
from functools import partial
from random import Random
from typing import Any, Final

from zkv.lab.loads.driver import Driver, Unanswered, Words
from zkv.lab.loads.load import Scale, Step, WrongReply, expect, persist, unpadded
from zkv.lab.loads.redis_load import RedisLoad, success_of
from zkv.testing.checkers import list_append
from zkv.testing.checkers.check_all import check_all
from zkv.testing.checkers.history import Args, Outcome, Recorder, Verb
from zkv.testing.checkers.list_append import Elements, ListTransaction
from zkv.testing.checkers.verdict import Status

_CLIENTS: Final = 3
_LONG_BYTES: Final = 150  # several pieces, where the simulator makes them tiny
_HOT_READS: Final = 16  # so many reads make one step
_HOT_PAUSE_S: Final = 0.01  # the pause between two of these reads
_READ_SCRIPT: Final = """local all = {}
for i, key in ipairs(KEYS) do
  if key:sub(1, 4) == 'list' then all[i] = redis.call('LRANGE', key, 0, -1) else all[i] = redis.call('GET', key) end
end
return all"""
_TRANSFER_SCRIPT: Final = "redis.call('DECRBY', KEYS[1], ARGV[1])\nreturn redis.call('INCRBY', KEYS[2], ARGV[1])"


class Appends(RedisLoad):
    """Appends to lists and strings, singly and in transactions. It reads them by single commands, MGET and scripts."""

    name = "redis appends"

    def __init__(self, driver: Driver, rng: Random, scale: Scale) -> None:
        super().__init__(driver, rng, scale)
        self._history: list[ListTransaction] = []

    def steps(self) -> Sequence[Step]:
        """Return the steps of the clients, which all append and read."""
        return [self._step] * _CLIENTS

    async def _step(self) -> None:
        generation = len(self._history) // (4 * self.scale.key_uses)
        keys = [f"{kind}:{generation}:{number}" for kind in ("list", "text") for number in range(2)]
        transaction = ListTransaction(self.unique(), self.driver.now_ns())
        self._history.append(transaction)
        kind = self.rng.choice(("single", "single", "multi", "multi", "mget", "script"))
        keys = keys[2:] if kind == "mget" else self.rng.sample(keys, 1 if kind == "single" else self.rng.randint(2, 4))
        if kind in ("single", "multi"):
            transaction.appends = {key: transaction.name for key in keys if self.rng.random() < 0.7}
        with self.recorded(transaction):
            replies = await self._send(kind, keys, [self._command(key, transaction) for key in keys])
        transaction.reads = {
            key: _elements(reply) for key, reply in zip(keys, replies, strict=True) if key not in transaction.appends
        }

    async def _send(self, kind: str, keys: Sequence[str], commands: Sequence[Words]) -> Any:
        if kind == "single":
            return [await self.call(*commands[0])]
        if kind == "multi":
            return await self.multi(commands)
        return await (self.call("MGET", *keys) if kind == "mget" else self.call("EVAL", _READ_SCRIPT, len(keys), *keys))

    def _command(self, key: str, transaction: ListTransaction) -> Words:
        if key not in transaction.appends:
            return _read_command(key)
        return (
            ("RPUSH", key, self.padded(transaction.name))
            if key.startswith("list")
            else ("APPEND", key, f"{transaction.name:40} ")
        )

    async def check(self) -> None:
        """Read the final values, and check the history for strict serializability."""
        keys = dict.fromkeys(key for transaction in self._history for key in (*transaction.appends, *transaction.reads))
        final = {key: _elements(await persist(partial(self.call, *_read_command(key)))) for key in keys}
        self.fail(*list_append.violations(self._history, final))


def _read_command(key: str) -> Words:
    return ("LRANGE", key, 0, -1) if key.startswith("list") else ("GET", key)


def _elements(reply: Any) -> Elements:
    return tuple(map(unpadded, reply)) if isinstance(reply, list) else tuple((reply or "").split())


class Registers(RedisLoad):
    """Sends SET, GET and DEL to a register, and INCRBY to a counter. The history must be linearizable."""

    name = "redis registers"

    def __init__(self, driver: Driver, rng: Random, scale: Scale) -> None:
        super().__init__(driver, rng, scale)
        self._recorder = Recorder()

    def steps(self) -> Sequence[Step]:
        """Return the steps of the clients, which all read and write."""
        return [self._step] * _CLIENTS

    async def _step(self) -> None:
        generation = len(self._recorder.calls) // (2 * self.scale.key_uses)
        register, counter, value = f"register:{generation}", f"counter:{generation}", self.unique()
        long = value.rjust(_LONG_BYTES)
        choices: list[tuple[Verb, Args, Words]] = [
            (Verb.PUT, Args(value=value), ("SET", register, long)),
            (Verb.PUT, Args(value=value), ("SET", register, long, "EX", 1_000_000)),
            (Verb.GET, Args(), ("GET", register)),
            (Verb.GET, Args(), ("GET", register)),
            (Verb.GET, Args(), ("GETEX", register, "EX", 1_000_000)),
            (Verb.DELETE, Args(), ("DEL", register)),
            (Verb.INCREMENT, Args(by=1), ("INCR", counter)),
            (Verb.INCREMENT, Args(by=3), ("INCRBY", counter, 3)),
            (Verb.GET, Args(), ("GET", counter)),
        ]
        verb, args, words = self.rng.choice(choices)
        for _ in range(self.rng.choice((1, 4)) if words[0] == "GET" else 1):  # a gateway caches what is read again
            await self._record(verb, args, words)

    async def _record(self, verb: Verb, args: Args, words: Words) -> None:
        token = self._recorder.invoke("redis", str(words[1]).encode(), verb, args, self.driver.now_ns())
        try:
            reply = await self.call(*words)
        except Unanswered as error:
            self._recorder.complete(token, self.driver.now_ns(), outcome=None, effect=error.effect)
            raise
        outcome = {
            Verb.GET: Outcome(value=reply and str(reply).lstrip(), found=reply is not None),
            Verb.DELETE: Outcome(found=bool(reply)),
            Verb.INCREMENT: Outcome(value=str(reply)),
        }.get(verb, Outcome())
        self._recorder.complete(token, self.driver.now_ns(), outcome=outcome, effect="done")

    async def check(self) -> None:
        """Read each key once more, and check the history."""
        for key in dict.fromkeys(call.key for call in self._recorder.calls):
            await persist(partial(self._record, Verb.GET, Args(), ("GET", key)))
        self.fail(*(str(verdict) for verdict in check_all(self._recorder.calls) if verdict.status is not Status.PASSED))


class Bank(RedisLoad):
    """Transfers amounts by WATCH with MSET, and by pipelined scripts. The balances must always sum to 0."""

    name = "redis bank"
    _accounts: Final = ("account:ada", "account:bob", "account:eve")

    def steps(self) -> Sequence[Step]:
        """Return the steps of three clients that transfer, and of one that audits."""
        return [self._transfer_with_watch, self._transfer_with_watch, self._transfer_with_script, self._audit]

    async def _transfer_with_watch(self) -> None:
        (source, target), amount = self.rng.sample(self._accounts, 2), self.rng.randint(1, 9)
        async with self.connection() as connection:
            reads: list[Words] = [("WATCH", source, target), ("GET", source), ("GET", target)]
            replies = await connection.send(reads, self.timeout_s())
            _, one, other = [success_of(reply, reads) for reply in replies]
            write = ("MSET", source, int(one or 0) - amount, target, int(other or 0) + amount)
            success_of((await connection.send([("MULTI",), write, ("EXEC",)], self.timeout_s()))[-1], write)

    async def _transfer_with_script(self) -> None:
        pairs = [self.rng.sample(self._accounts, 2) for _ in range(self.rng.choice((1, 1, 3)))]
        scripts: list[Words] = [("EVAL", _TRANSFER_SCRIPT, 2, *pair, self.rng.randint(1, 9)) for pair in pairs]
        for reply in await self.pipeline(scripts):
            success_of(reply, scripts)

    async def _audit(self) -> None:
        script = ("EVAL_RO", _READ_SCRIPT, len(self._accounts))
        words = (*self.rng.choice([("MGET",), script]), *self._accounts)
        balances = await self.call(*words)
        expect(sum(int(balance or 0) for balance in balances), 0, f"the sum of {balances} by {words[0]}")

    async def check(self) -> None:
        """Check the sum of the accounts once more."""
        await persist(self._audit)


class HotKeys(RedisLoad):
    """Two counters that are read far more often than written, so that the read caches answer most reads.

    A transaction adds 1 to both. No read returns less than a reply has shown before it began.
    """

    name = "redis hot keys"
    _keys: Final = ("hot:ada", "hot:bob")
    _shown = 0

    def steps(self) -> Sequence[Step]:
        """Return the steps of one writer and two readers."""
        return [self._write, self._read, self._read]

    async def _write(self) -> None:
        await asyncio.sleep(self.rng.random() * _HOT_READS * _HOT_PAUSE_S)  # amid the reads
        least = self._shown + 1
        self._note(await self.multi([("INCR", key) for key in self._keys]), least, "INCR")

    async def _read(self) -> None:
        async with self.connection() as connection:
            for _ in range(_HOT_READS):
                words = self.rng.choice([("MGET", *self._keys), *[("GET", key) for key in self._keys]])
                least = self._shown
                reply = success_of((await connection.send([words], self.timeout_s()))[0], words)
                self._note(reply if isinstance(reply, list) else [reply], least, words)
                await asyncio.sleep(_HOT_PAUSE_S)

    def _note(self, replies: Sequence[Any], least: int, what: object) -> None:
        counts = [int(reply or 0) for reply in replies]
        if min(counts) < max(*counts, least):
            raise WrongReply(f"{what} returned {counts}, not equal counts of at least {least}")
        self._shown = max(self._shown, *counts)
