"""The application on a MongoDB replica set, through pymongo."""

from contextlib import AsyncExitStack
from datetime import UTC, datetime, timedelta
from typing import Any

from pymongo import MongoClient
from pymongo.client_session import ClientSession

from tools.application.driver import CALLER_LOADS, STORED, TTL_S, CollectionDriver, order_of
from tools.application.jobs import job_of


class Mongodb(CollectionDriver):
    """MongoDB with three collections. A write waits for the journals of a majority."""

    store = "mongodb"
    loads = CALLER_LOADS
    is_blocking = True

    async def open(self, stack: AsyncExitStack) -> None:
        client = MongoClient[Any](self.address, w="majority", journal=True, readConcernLevel="majority")
        self._client = stack.enter_context(client)
        self.orders, self._jobs, self._pages = map(client[self.name].create_collection, ("orders", "jobs", "pages"))
        self._pages.create_index("until", expireAfterSeconds=0)

    async def enqueue(self, number: int) -> None:
        self._jobs.insert_one(job_of(number))

    async def order(self, number: int) -> None:
        def place(session: ClientSession) -> None:
            self.orders.insert_one(order_of(STORED + number), session=session)
            self._jobs.insert_one(job_of(number), session=session)
            self._pages.delete_one({"_id": number}, session=session)

        with self._client.start_session() as session:
            session.with_transaction(place)

    async def cached(self, user: int) -> str:
        now = datetime.now(UTC)
        row = self._pages.find_one({"_id": user, "until": {"$gt": now}})
        if row is None:
            row = {"text": await self.render(user), "until": now + timedelta(seconds=TTL_S)}
            self._pages.replace_one({"_id": user}, row, upsert=True)
        return str(row["text"])

    async def jobs(self) -> int:
        return self._jobs.count_documents({})
