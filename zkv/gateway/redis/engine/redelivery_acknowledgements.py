"""Decides when a client has acknowledged an element that it has popped from a job list.

A job list is a list that `--redeliver` names. A blocking pop keeps a copy of its elements until the client has
acknowledged them; see `redelivery_copies`. Redis has no command for this, so two signs count as an acknowledgement: the
client begins a new command after all its replies, or its connection stays open for a while. Further commands of the
same pipeline do not count. In both cases, the client's host must have received the reply of the pop.
"""

import asyncio
from collections import deque
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from zkv.errors import StartError
from zkv.gateway.redis.commands.redelivery_copies import RELEASE, Held, holding_pops
from zkv.gateway.redis.commands.registry import Command
from zkv.gateway.redis.engine.command_batch import Call, CommandBatch
from zkv.gateway.redis.engine.executor import Executor
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.protocol.patterns import compile_glob
from zkv.gateway.redis.protocol.replies import RedisError
from zkv.net import machine


class Redelivery:
    """Deletes the copies of acknowledged elements, for all connections of a gateway.

    `pops` has the commands that replace the blocking pops; see `holding_pops`. It is empty without job lists.
    """

    def __init__(self, executor: Executor) -> None:
        self.pops: Mapping[str, Command] = {}
        self._executor = executor
        self._acknowledged: dict[tuple[int, bytes], list[bytes]] = {}  # the fields to delete, by their hash of copies
        self._tasks: set[asyncio.Task[None]] = set()  # one for each of these hashes

    def use_for(self, patterns: Sequence[bytes]) -> None:
        """Treat the lists that match these glob patterns as job lists. Raises StartError for an invalid pattern.

        Call it before the first connection.
        """
        try:
            globs = [compile_glob(pattern) for pattern in patterns]
        except RedisError as error:
            raise StartError(f"--redeliver has an invalid pattern: {error}", advice="give a shorter one") from None
        if globs:
            self.pops = holding_pops(lambda key: any(one.fullmatch(key) for one in globs))

    def acknowledge(self, delivered: Held) -> None:
        """Schedule the deletion of the copies of acknowledged elements. Those of one list share a commit."""
        database, key, fields = delivered
        if (database, key) not in self._acknowledged:
            self._acknowledged[database, key] = []
            task = asyncio.get_running_loop().create_task(self._release_all(database, key))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)
        self._acknowledged[database, key] += fields

    async def stop(self) -> None:
        """Wait a short time for the deletions in progress, and then cancel them."""
        if self._tasks:
            for task in (await asyncio.wait(self._tasks, timeout=limits.RELEASE_STOP_S))[1]:
                task.cancel()

    async def _release_all(self, database: int, key: bytes) -> None:
        """Delete the acknowledged copies in one hash.

        After an error it deletes fewer at once, because they can be large. It gives up after HELD_S without success,
        since the elements are due for redelivery by then.
        """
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
    """The elements of a pop whose reply is written.

    `end` is the position of the end of that reply in the connection's output. `checks` counts the checks that have
    found the reply received and the connection open.
    """

    held: Held
    end: int
    checks: int = 0


class Deliveries:
    """The elements that one connection has popped from job lists and not yet acknowledged.

    `taken` has those whose reply is not written yet, and `sent` has the others.
    """

    def __init__(self, redelivery: Redelivery) -> None:
        self.pops = redelivery.pops
        self.taken: list[Held] = []
        self.sent: deque[_Sent] = deque()
        self._redelivery = redelivery

    def written(self, written_bytes: int) -> None:
        """Note that the replies of `taken` are written. `written_bytes` is the connection's whole output so far."""
        self.sent += [_Sent(held, written_bytes) for held in self.taken]
        self.taken = []

    def acknowledge(self, received_bytes: int) -> None:
        """Acknowledge the popped elements whose replies have reached the client's host.

        `received_bytes` is how much of the connection's whole output has reached that host.
        """
        while self.sent and self.sent[0].end <= received_bytes:
            self._redelivery.acknowledge(self.sent.popleft().held)

    def stayed_open(self, received_bytes: int) -> None:
        """Count a check that has found the connection open, and acknowledge elements after IDLE_CHECKS of them.

        `received_bytes` is how much of the gateway's output has reached the client's host. Each pop has its own count,
        which rises only once its reply lies within those bytes.

        Checks are counted, not timed: a gateway that was paused may not have noticed yet that the client has left.
        """
        for one in self.sent:
            one.checks += one.end <= received_bytes
        while self.sent and self.sent[0].checks >= limits.IDLE_CHECKS:
            self._redelivery.acknowledge(self.sent.popleft().held)
