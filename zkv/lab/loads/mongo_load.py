"""A load of MongoDB clients: sessions at random gateways, cursors and transactions."""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Any

from bson import Int64

from zkv.lab.loads.driver import DATABASE, Document, MongoSession, Unanswered
from zkv.lab.loads.load import Load


class MongoLoad(Load):
    """The base class of loads of MongoDB clients. Its methods raise Unanswered or Refused."""

    hasty_share = 0.4  # the share of the writes that are sent again while the first attempt may still run

    @asynccontextmanager
    async def session(self, gateway: int | None = None, *, is_hasty: bool = False) -> AsyncIterator[MongoSession]:
        """Open a session at this gateway or a random one, for the block."""
        session = await self.driver.mongo(self.gateway() if gateway is None else gateway, is_hasty=is_hasty)
        try:
            yield session
        finally:
            await session.close()

    async def command(self, command: Document) -> Document:
        """Send a command in a new session at a random gateway, without retries, and return its reply."""
        async with self.session() as session:
            return await session.command(command)

    async def shard(self, collection: str) -> None:
        """Create a sharded collection, unless it exists."""
        await self.command({"shardCollection": f"{DATABASE}.{collection}", "key": {"_id": "hashed"}, "$db": "admin"})

    async def write(self, command: Document, gateway: int | None = None) -> Document:
        """Send a retryable write to this gateway or a random one, and return its reply.

        The share `hasty_share` of the writes have so short a timeout that a retry may overlap the first attempt.
        """
        async with self.session(gateway, is_hasty=self.rng.random() < self.hasty_share) as session:
            return await session.write(command)

    async def read(self, command: Document) -> list[Document]:
        """Send a command that opens a cursor, and return all its documents."""
        async with self.session() as session:
            return await all_of(session, await session.command(command))

    async def transact[T](self, run: Callable[[MongoSession], Awaitable[T]], repetitions: int = 0) -> T:
        """Call `run` in a transaction at a random gateway, commit, and return its result.

        After a write conflict, the transaction is repeated up to `repetitions` times in the same session. If `run` gets
        no answer or writes too large a document, Unanswered is raised with the effect "none".
        """
        async with self.session(is_hasty=self.rng.random() < self.hasty_share / 2) as session:
            return await _repeated(session, run, repetitions)


async def _repeated[T](session: MongoSession, run: Callable[[MongoSession], Awaitable[T]], repetitions: int) -> T:
    for _ in range(repetitions):
        try:
            return await _attempt(session, run)
        except Unanswered as error:
            if error.effect != "none" or "WriteConflict" not in str(error):
                raise
    return await _attempt(session, run)


async def _attempt[T](session: MongoSession, run: Callable[[MongoSession], Awaitable[T]]) -> T:
    await session.begin()
    try:
        result = await run(session)
    except Unanswered as error:
        raise Unanswered(str(error), "none") from error
    await session.commit()
    return result


async def all_of(session: MongoSession, reply: Document, *, batch: int = 4) -> list[Document]:
    """Return all documents of the cursor that `reply` has opened. The rest is fetched in batches of `batch`."""
    cursor = reply["cursor"]
    documents: list[Document] = [*cursor["firstBatch"]]
    while cursor["id"]:
        more = {"getMore": Int64(cursor["id"]), "collection": cursor["ns"].partition(".")[2], "batchSize": batch}
        cursor = (await session.command(more))["cursor"]
        documents += cursor["nextBatch"]
    return documents


def update(collection: str, where: Document, change: Document, **options: Any) -> Document:
    """Build an update command that applies `change` to the filter `where`, with options such as `upsert`."""
    return {"update": collection, "updates": [{"q": where, "u": change, **options}]}


def count(collection: str, **equal: object) -> Document:
    """Build the command that pymongo's `count_documents(equal)` sends."""
    return {
        "aggregate": collection,
        "pipeline": [{"$match": equal}, {"$group": {"_id": 1, "n": {"$sum": 1}}}],
        "cursor": {},
    }


def create_indexes(collection: str, *fields: str, unique: str = "") -> Document:
    """Build the command that creates an index on each field, named like it. The index on `unique` is unique."""
    indexes = [{"key": {field: 1}, "name": field} | ({"unique": True} if field == unique else {}) for field in fields]
    return {"createIndexes": collection, "indexes": indexes}
