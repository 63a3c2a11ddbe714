"""Documents with asyncio, beside the async client of pymongo."""

import asyncio
from collections.abc import Callable, Coroutine
from functools import cache
from typing import Any

import pymongo

import zkv
from tools.harness.rows import Row
from tools.harness.stores import TIMEOUT_S, Store
from tools.survey.documents import DATABASE, ids, with_tickets


@cache
def _connected(store: Store) -> tuple[asyncio.AbstractEventLoop, Any]:
    async def connect() -> Any:
        if store.is_zkv:
            return await zkv.connect_async(store.cluster.address, timeout_s=TIMEOUT_S)
        return pymongo.AsyncMongoClient[Any](store.mongo_uri, w="majority")

    with_tickets(store)
    loop = store.bench.enter(asyncio.Runner()).get_loop()
    client = loop.run_until_complete(connect())
    store.bench.stack.callback(lambda: loop.run_until_complete(client.close()))
    return loop, client.documents(DATABASE) if store.is_zkv else client[DATABASE]


def _row(call: Callable[[Any], Coroutine[Any, Any, Any]]) -> Row:
    def run(store: Store) -> Any:
        loop, db = _connected(store)
        return loop.run_until_complete(call(db))

    return {"mongodb": run, "client": run}


async def _one(db: Any, number: int = 77) -> Any:
    return (await db.tickets.find_one({"_id": number}))["mail"]


async def _page(db: Any, state: str = "open") -> list[int]:
    return ids(await db.tickets.find({"state": state}).sort("made", -1).limit(50).to_list())


async def _update(db: Any, number: int = 5) -> Any:
    return (await db.tickets.update_one({"_id": number}, {"$inc": {"views": 1}})).modified_count


async def _iterate(db: Any) -> int:
    return sum([1 async for _ in db.tickets.find({"state": "open"})])


async def _transaction(db: Any) -> Any:
    async def move(tickets: Any, **session: Any) -> Any:
        ticket = await tickets.find_one({"_id": 3}, **session)
        for number in (3, 4):
            await tickets.update_one({"_id": number}, {"$inc": {"views": 1}}, **session)
        return ticket["mail"]

    async def in_database(within: Any) -> Any:
        return await move(within.tickets)

    if hasattr(type(db), "transact"):
        return await db.transact(in_database)
    async with db.client.start_session() as session:
        return await session.with_transaction(lambda session: move(db.tickets, session=session))


def _at_once(call: Callable[..., Coroutine[Any, Any, Any]], arguments: list[Any]) -> Row:
    async def gathered(db: Any) -> list[Any]:
        return await asyncio.gather(*(call(db, argument) for argument in arguments))

    return _row(gathered)


def rows(size: int) -> dict[str, Row]:
    """Return calls on the tickets of `documents`."""
    some = [*range(0, size, max(size // 100, 1))]
    return {
        "find by id": _row(_one),
        "100 finds at once": _at_once(_one, some),
        "page by an index": _row(_page),
        "30 pages at once": _at_once(_page, ["open", "pending", "closed"] * 10),
        "iterate over a quarter": _row(_iterate),
        "update one": _row(_update),
        "100 updates at once": _at_once(_update, some),
        "30 updates of one document at once": _at_once(_update, [6] * 30),
        "a transaction": _row(_transaction),
    }
