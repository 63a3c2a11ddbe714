"""The loads of gateways on real processes: their driver, with redis-py and pymongo."""

import asyncio
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager, suppress
from random import Random
from typing import Any, Final

import pymongo
import pymongo.errors
import redis.asyncio
import redis.exceptions
from pymongo.asynchronous.client_session import AsyncClientSession
from pymongo.asynchronous.collection import AsyncCollection

from zkv.client.aio import AsyncClient
from zkv.lab.loads.driver import (
    DATABASE,
    Document,
    ErrorReply,
    MongoSession,
    RedisConnection,
    Unanswered,
    Words,
    checked,
)
from zkv.lab.loads.load import PATIENT_S
from zkv.testing.gateway import HOST, Gateway, replica_set_uri
from zkv.testing.history_file import now_ns

_HASTY_MS: Final = 60  # pymongo then sends a write again, often while the gateway still runs the first attempt
_SELECTION_MS: Final = 3_000


class _Redis:
    """A `RedisConnection` of the loads, built on a connection of redis-py."""

    def __init__(self, connection: Any) -> None:
        self._connection = connection

    @asynccontextmanager
    async def _answered(self, timeout_s: float) -> AsyncIterator[None]:
        try:
            async with asyncio.timeout(timeout_s):
                yield
        except (OSError, redis.exceptions.ConnectionError, redis.exceptions.TimeoutError) as error:
            await self.close()
            raise Unanswered(repr(error)) from error

    async def connect(self) -> None:
        async with self._answered(PATIENT_S):
            await self._connection.connect()

    async def send(self, commands: Sequence[Words], timeout_s: float) -> list[Any]:
        async with self._answered(timeout_s):
            await self._connection.send_packed_command(self._connection.pack_commands(commands))
            return [await self._reply() for _ in commands]

    async def _reply(self, timeout_s: float | None = None) -> Any:
        try:
            return _with_errors(await self._connection.read_response(timeout=timeout_s, disconnect_on_error=False))
        except (redis.exceptions.ResponseError, redis.exceptions.BusyLoadingError) as error:
            return _with_errors(error)

    async def receive(self, timeout_s: float) -> Any:
        async with self._answered(PATIENT_S):
            return await self._reply(timeout_s)

    async def close(self) -> None:
        await self._connection.disconnect(nowait=True)


def _with_errors(reply: Any) -> Any:
    """Return the reply with each exception of redis-py, also inside lists, replaced by an ErrorReply.

    The codes LOADING and OOM, which redis-py turns into classes, are put back into the text.
    """
    if isinstance(reply, list):
        return [*map(_with_errors, reply)]
    codes = {redis.exceptions.BusyLoadingError: "LOADING ", redis.exceptions.OutOfMemoryError: "OOM "}
    return ErrorReply(codes.get(type(reply), "") + str(reply)) if isinstance(reply, Exception) else reply


@contextmanager
def _mongo_errors() -> Iterator[None]:
    """Turn the failed commands and connections of pymongo into Unanswered or Refused. Other errors pass unchanged."""
    try:
        yield
    except pymongo.errors.OperationFailure as error:
        details = dict(error.details or {})
        checked({"ok": 1} | details if "writeErrors" in details else {"ok": 0} | details)
        raise Unanswered(str(error)) from error
    except pymongo.errors.ConnectionFailure as error:
        raise Unanswered(str(error)) from error


class _Session:
    """A `MongoSession` of the loads, built on a session of pymongo."""

    def __init__(self, session: AsyncClientSession) -> None:
        self._session = session

    async def command(self, command: Document) -> Document:
        database = self._session.client[command.get("$db", DATABASE)]
        with _mongo_errors():
            return checked(
                await database.command({k: v for k, v in command.items() if k != "$db"}, session=self._session)
            )

    async def write(self, command: Document) -> Document:
        """Send a retryable write. It goes through the methods of a collection, because pymongo retries only those."""
        collection: AsyncCollection[Document] = self._session.client[DATABASE][next(iter(command.values()))]
        with _mongo_errors():
            if "findAndModify" in command:
                found = await collection.find_one_and_update(command["query"], command["update"], session=self._session)
                return {"value": found}
            writes: list[Any] = [pymongo.InsertOne(document) for document in command.get("documents", ())]
            writes += [pymongo.UpdateOne(u["q"], u["u"], u.get("upsert", False)) for u in command.get("updates", ())]
            writes += [pymongo.DeleteOne(delete["q"]) for delete in command.get("deletes", ())]
            result = await collection.bulk_write(writes, command.get("ordered", True), session=self._session)
        count = result.inserted_count + result.matched_count + result.upserted_count + result.deleted_count
        return {"n": count, "nModified": result.modified_count}

    async def begin(self) -> None:
        if self._session.in_transaction:
            with _mongo_errors():
                await self._session.abort_transaction()
        await self._session.start_transaction()

    async def commit(self) -> None:
        with _mongo_errors():
            await self._session.commit_transaction()

    async def close(self) -> None:
        with suppress(pymongo.errors.PyMongoError):
            await self._session.end_session()


class RealDriver:
    """The `Driver` that connects the loads to real gateways.

    Half of the MongoDB sessions use one gateway, and the others use all gateways as a replica set.
    """

    def __init__(self, client: AsyncClient, gateways: Sequence[Gateway], rng: Random) -> None:
        self.client = client
        self.gateways = len(gateways)
        self._gateways = gateways
        self._rng = rng
        self._mongo: dict[tuple[str, bool], pymongo.AsyncMongoClient[Document]] = {}

    def now_ns(self) -> int:
        """Return the current time on the clock that all histories use."""
        return now_ns()

    async def redis(self, gateway: int, mode: str = "") -> RedisConnection:
        """Open a Redis connection to this gateway. Only the simulator supports a `mode`."""
        assert not mode, "only simulated gateways have these addresses"
        port = self._gateways[gateway].redis_port
        options = {"decode_responses": True, "protocol": 2, "socket_timeout": None}
        connection = _Redis(redis.asyncio.Connection(host=HOST, port=port, **options))
        await connection.connect()
        return connection

    async def mongo(self, gateway: int, *, is_hasty: bool) -> MongoSession:
        """Open a MongoDB session: at random either at this gateway alone, or at all gateways as a replica set.

        With `is_hasty`, its socket timeout is so short that pymongo often retries writes.
        """
        uri = self._rng.choice((self._gateways[gateway].mongo_uri, replica_set_uri(self._gateways)))
        if (uri, is_hasty) not in self._mongo:
            self._mongo[uri, is_hasty] = pymongo.AsyncMongoClient(
                uri,
                socketTimeoutMS=_HASTY_MS if is_hasty else PATIENT_S * 1_000,
                serverSelectionTimeoutMS=_SELECTION_MS,
            )
        return _Session(self._mongo[uri, is_hasty].start_session())

    async def close(self) -> None:
        """Close the clients of MongoDB."""
        for client in self._mongo.values():
            await client.close()
