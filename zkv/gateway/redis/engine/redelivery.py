"""Delivers the elements of job lists at least once; see `held_elements`.

Only the client can tell that a reply has arrived, and a worker needs a further command to register its job. So a
command that begins after all replies acknowledges an element, and so does a connection that stays open. The rest of a
pipeline does not. In each case, the client's host must have received the reply.
"""

import asyncio
from collections import deque
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from zkv.errors import StartError
from zkv.gateway.redis.commands.held_elements import RELEASE, Held, holding_pops
from zkv.gateway.redis.commands.registry import Command
from zkv.gateway.redis.engine.command_batch import Call, CommandBatch
from zkv.gateway.redis.engine.executor import Executor
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.protocol.patterns import compile_glob
from zkv.gateway.redis.protocol.replies import RedisError
from zkv.net import machine


class Redelivery:
    """Of one gateway. `pops`: see `holding_pops`; empty: there are no job lists."""

    def __init__(self, executor: Executor) -> None:
        self.pops: Mapping[str, Command] = {}
        self._executor = executor
        self._acknowledged: dict[tuple[int, bytes], list[bytes]] = {}  # fields, by the hash that has them
        self._tasks: set[asyncio.Task[None]] = set()  # one for each of these hashes

    def use_for(self, patterns: Sequence[bytes]) -> None:
        """Name the job lists, before the first connection. Raises StartError."""
        try:
            globs = [compile_glob(pattern) for pattern in patterns]
        except RedisError as error:
            raise StartError(f"--redeliver has an invalid pattern: {error}", advice="give a shorter one") from None
        if globs:
            self.pops = holding_pops(lambda key: any(one.fullmatch(key) for one in globs))

    def acknowledge(self, delivered: Held) -> None:
        """Delete these copies soon. Those of one list share a commit."""
        database, key, fields = delivered
        if (database, key) not in self._acknowledged:
            self._acknowledged[database, key] = []
            task = asyncio.get_running_loop().create_task(self._release_all(database, key))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)
        self._acknowledged[database, key] += fields

    async def stop(self) -> None:
        """Finish the deletions, if that is quick."""
        if self._tasks:
            for task in (await asyncio.wait(self._tasks, timeout=limits.RELEASE_STOP_S))[1]:
                task.cancel()

    async def _release_all(self, database: int, key: bytes) -> None:
        """It gives up when the elements are due anyway. After an error it takes fewer, because they can be large."""
        fields, succeeded_s = self._acknowledged[database, key], machine.monotonic_s()
        count = limits.RELEASED_FIELDS_MAX
        try:
            while fields and machine.monotonic_s() - succeeded_s < limits.HELD_S:
                await asyncio.sleep(0 if len(fields) > count else limits.RELEASE_S)
                some = fields[:count]
                batch = CommandBatch([Call(RELEASE, [key, *some], database)], version=2)
                if isinstance((await self._executor.execute(batch))[0], RedisError):
                    count = max(len(some) // 2, 1)
                    await asyncio.sleep(limits.RELEASE_S)
                else:
                    del fields[: len(some)]
                    count, succeeded_s = min(2 * count, limits.RELEASED_FIELDS_MAX), machine.monotonic_s()
        finally:
            del self._acknowledged[database, key]


@dataclass(slots=True)
class _Sent:
    """`end`: the bytes of all replies up to that of the pop. `checks`: those that have found it received."""

    held: Held
    end: int
    checks: int = 0


class Deliveries:
    """The elements that one connection has popped. `taken`: their reply is not written yet. `sent`: it is."""

    def __init__(self, redelivery: Redelivery) -> None:
        self.pops = redelivery.pops
        self.taken: list[Held] = []
        self.sent: deque[_Sent] = deque()
        self._redelivery = redelivery

    def written(self, written_bytes: int) -> None:
        """The replies so far are written, and have this size."""
        self.sent += [_Sent(held, written_bytes) for held in self.taken]
        self.taken = []

    def acknowledge(self, received_bytes: int) -> None:
        """The client has read what its host has received."""
        while self.sent and self.sent[0].end <= received_bytes:
            self._redelivery.acknowledge(self.sent.popleft().held)

    def stayed_open(self, received_bytes: int) -> None:
        """One more check has found the connection open.

        They are counted, not timed: after a pause, a gateway may not have noticed yet that the client has left.
        """
        for one in self.sent:
            one.checks += one.end <= received_bytes
        while self.sent and self.sent[0].checks >= limits.IDLE_CHECKS:
            self._redelivery.acknowledge(self.sent.popleft().held)
