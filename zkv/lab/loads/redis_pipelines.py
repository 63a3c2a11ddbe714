"""Redis clients that send pipelines of plain SETs and GETs, in their order or written by shard."""

from collections.abc import Sequence
from functools import partial
from random import Random
from typing import Any

from zkv.lab.loads.driver import Driver, Unanswered, Words
from zkv.lab.loads.load import Scale, Step, persist
from zkv.lab.loads.redis_load import RedisLoad, success_of
from zkv.testing.checkers import serializability
from zkv.testing.checkers.history import ENDLESS_NS
from zkv.testing.checkers.serializability import ReadRow, Transaction


class Pipelines(RedisLoad):
    """Sends pipelines of SETs and GETs, whose commands must take effect in their order.

    Each key has one writer, which stores rising numbers. After an error, the writer continues with new keys.
    """

    name = "redis pipelines"

    def __init__(self, driver: Driver, rng: Random, scale: Scale) -> None:
        super().__init__(driver, rng, scale)
        self._history: list[Transaction] = []
        self._keys = [self._new_keys() for _ in range(2)]  # the keys of each writer, with their last values

    def _new_keys(self) -> dict[str, int]:
        return {f"pipeline:{self.unique()}": 0 for _ in range(2)}

    def steps(self) -> Sequence[Step]:
        """Return one step, which sends the pipelines of both writers."""
        return [self._step]

    async def _step(self) -> None:
        """Send the pipelines of both writers at once. Often one only writes, and the other reads the same keys."""
        if self.rng.random() < 0.5:
            written = [*self._keys[0]]
            pipelines = [self._pipeline_of(0, written), self._pipeline_of(1, written[::-1] * 2)]
        else:
            keys = [key for own in self._keys for key in own]
            pipelines = [
                self._pipeline_of(transaction, self.rng.sample(keys, self.rng.randint(2, 4)))
                for transaction in range(2)
            ]
        await self.together([partial(self._send_as, writer, commands) for writer, commands in enumerate(pipelines)])

    def _pipeline_of(self, writer: int, keys: Sequence[str]) -> list[Words]:
        commands: list[Words] = []
        own = self._keys[writer]
        for key in keys:
            if key in own:
                own[key] += 1
            commands.append(("SET", key, own[key]) if key in own else ("GET", key))
        return commands

    def promised_order(self, commands: Sequence[Words]) -> list[list[int]]:
        """Return, for each command, the indexes of the commands that must take effect before it."""
        return [[*range(place)] for place in range(len(commands))]

    async def _send_as(self, writer: int, commands: Sequence[Words]) -> None:
        try:
            await self._send(commands)
        except Unanswered:
            self._keys[writer] = self._new_keys()
            raise

    async def _send(self, commands: Sequence[Words]) -> None:
        """Send a pipeline, and record the effect that each reply states. Raises Unanswered if a command has failed."""
        sent = [self._transaction_of(words) for words in commands]
        self._history += sent
        replies, failure = await self.pipeline(commands), None
        for transaction, words, reply, earlier in zip(
            sent, commands, replies, self.promised_order(commands), strict=True
        ):
            try:
                with self.recorded(transaction):
                    _note_result(transaction, words, success_of(reply, words))
                transaction.after = [sent[place] for place in earlier if sent[place].effect == "done"]
            except Unanswered as error:
                failure = error
        if failure is not None:
            raise failure

    def _transaction_of(self, words: Words) -> Transaction:
        writes = {("", str(words[1]).encode()): str(words[2]).encode()} if words[0] == "SET" else {}
        return Transaction(" ".join(map(str, words)), self.driver.now_ns(), ENDLESS_NS, writes=writes)

    async def check(self) -> None:
        """Read all keys, which shows the effects of failed pipelines, and check the order of all commands."""
        keys = dict.fromkeys(key for transaction in self._history for _, key in transaction.writes)
        if keys:
            await persist(partial(self._send, [("GET", key.decode()) for key in keys]))
        self.fail(*serializability.violations(self._history))


class PipelinesByShard(Pipelines):
    """Sends pipelines on connections that write by shard. Two keys of each writer share a hash tag."""

    name = "redis pipelines by shard"
    mode = "by shard"

    def _new_keys(self) -> dict[str, int]:
        tag = f"{{parts:{self.unique()}}}"
        return dict.fromkeys([f"{tag}:a", f"parts:{self.unique()}", f"{tag}:b", f"parts:{self.unique()}"], 0)

    def _pipeline_of(self, writer: int, keys: Sequence[str]) -> list[Words]:
        """Build a pipeline that sets those of `keys` that belong to the writer, and reads the others.

        Sometimes it uses the first key twice, and sometimes it also reads keys of the writer.
        """
        commands = super()._pipeline_of(writer, [*keys, keys[0]] if self.rng.random() < 0.3 else keys)
        for key in self.rng.sample([*self._keys[writer]], self.rng.choice((0, 0, 1, 2))):
            commands.insert(self.rng.randint(0, len(commands)), ("GET", key))
        return commands

    def promised_order(self, commands: Sequence[Words]) -> list[list[int]]:
        """Return, for each command, the indexes of the commands that must take effect before it.

        A run is a sequence of SETs, and of GETs of keys that it has set. Within a run, only commands with the same hash
        tag, or the same key, keep their order. Any other GET ends the run and follows all earlier commands.
        """
        order: list[list[int]] = []
        start = 0  # where the current run begins
        for place, (name, key, *_) in enumerate(commands):
            run = range(start, place)
            if name == "SET" or any(commands[other][1] == key for other in run):
                order.append([*range(start), *[other for other in run if _tag(commands[other][1]) == _tag(key)]])
            else:
                order.append([*range(place)])
                start = place + 1
        return order


def _tag(key: str | int) -> str:
    """Return the key up to its first "}", which identifies a leading hash tag, or the whole key if it has none."""
    return str(key).partition("}")[0]


def _note_result(transaction: Transaction, words: Words, value: Any) -> None:
    """Record in `transaction` what a successful GET read or SET wrote. A key's rising value serves as its version."""
    key = ("", str(words[1]).encode())
    if words[0] == "GET":
        transaction.reads[key] = ReadRow(int(value or 0), value and value.encode())
    else:
        transaction.versions[key] = int(words[2])
