"""A load of Redis clients: connections to random gateways, and the meaning of error replies."""

from collections import defaultdict
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from random import Random
from typing import Any, Final

from zkv.lab.loads.driver import Driver, ErrorReply, RedisConnection, Unanswered, Words
from zkv.lab.loads.load import PATIENT_S, Load, Scale, WrongReply

_TIMEOUTS_S: Final = (0.3, 1.0, 5.0, 5.0)


def result_of(reply: Any) -> Any:
    """Return the reply, which may be an error reply, unless it says that the cluster could not serve the command.

    LOADING and OOM raise Unanswered with the effect "none", and UNKNOWN raises it with an unknown effect.
    """
    if isinstance(reply, ErrorReply) and reply.text.startswith(("LOADING", "OOM")):
        raise Unanswered(reply.text, "none")
    if isinstance(reply, ErrorReply) and reply.text.startswith("UNKNOWN"):
        raise Unanswered(reply.text)
    return reply


def success_of(reply: Any, command: object) -> Any:
    """Return the reply if it is no error and, for a list, has no error among its items.

    An error raises WrongReply, unless `result_of` raises Unanswered for the reply as a whole. `command` only names the
    command in the message.
    """
    for one in result_of(reply) if isinstance(reply, list) else [result_of(reply)]:
        if isinstance(one, ErrorReply):
            raise WrongReply(f"{command} returned the error {one.text}")
    return reply


class RedisLoad(Load):
    """The base class of loads of Redis clients. It keeps a pool of connections to each gateway.

    `database` is the database of the next command. `mode` selects the listener of the connections (see `Driver.redis`).
    With `is_patient`, the client waits long for each reply; otherwise its timeouts are random and often short.
    """

    mode = ""

    def __init__(self, driver: Driver, rng: Random, scale: Scale) -> None:
        super().__init__(driver, rng, scale)
        self.database = 0
        self.is_patient = False
        self._idle: dict[tuple[int, int], list[RedisConnection]] = defaultdict(list)

    def timeout_s(self) -> float:
        """Return the timeout for the next reply: a long one with `is_patient`, otherwise 0.3 to 5 s at random."""
        return PATIENT_S if self.is_patient else self.rng.choice(_TIMEOUTS_S)

    @asynccontextmanager
    async def connection(self) -> AsyncIterator[RedisConnection]:
        """Yield a pooled or new connection to a random gateway. An error in the block closes it; else it is reused."""
        gateway = self.gateway()
        idle = self._idle[gateway, self.database]
        connection = idle.pop() if idle else await self._connect(gateway, self.database)
        try:
            yield connection
        except BaseException:
            await connection.close()
            raise
        idle.append(connection)

    async def _connect(self, gateway: int, database: int) -> RedisConnection:
        try:
            connection = await self.driver.redis(gateway, self.mode)
            if database:
                await connection.send([("SELECT", database)], self.timeout_s())
        except Unanswered as error:
            raise Unanswered(str(error), "none") from error
        return connection

    async def pipeline(self, commands: Sequence[Words]) -> list[Any]:
        """Send the commands to a random gateway, and return the replies, errors included. Raises Unanswered."""
        async with self.connection() as connection:
            return await connection.send(commands, self.timeout_s())

    async def call(self, *words: str | int) -> Any:
        """Send a command that must not fail, and return its reply. Raises Unanswered or WrongReply."""
        return success_of((await self.pipeline([words]))[0], words)

    async def multi(self, commands: Sequence[Words]) -> Any:
        """Send a transaction that must not fail, and return its replies. Raises Unanswered or WrongReply."""
        return success_of((await self.pipeline([("MULTI",), *commands, ("EXEC",)]))[-1], commands)

    async def finish(self) -> None:
        """Run the final check with long timeouts, and close the connections."""
        self.is_patient = True
        await super().finish()

    async def close(self) -> None:
        """Close the connections in the pools."""
        for idle in self._idle.values():
            while idle:
                await idle.pop().close()
