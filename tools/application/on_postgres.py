"""The application on PostgreSQL, through asyncpg and PgQueuer. As a program, this module is the worker.

Both packages are imported at their first use, so that the other drivers run without them.
"""

import json
import sys
from contextlib import AsyncExitStack
from dataclasses import replace
from typing import Any, Final

import uvloop

from tools.application.driver import PAGE, STORED, TTL_S, USERS, Driver, order_of
from tools.application.jobs import job_of, run_job

_CONNECTIONS: Final = 32
_TABLES: Final = """
    DROP SCHEMA public CASCADE;
    CREATE SCHEMA public;
    CREATE TABLE pages (id bigint PRIMARY KEY, text text, until timestamptz);
    CREATE TABLE orders (id bigint PRIMARY KEY, doc jsonb);
    CREATE INDEX ON orders ((doc->>'user'), ((doc->>'at')::bigint) DESC);
    CREATE INDEX ON orders ((doc->>'state'))"""
_INSERT: Final = "INSERT INTO orders VALUES ($1, $2)"
_CACHE: Final = f"""
    INSERT INTO pages VALUES ($1, $2, now() + '{TTL_S} s')
    ON CONFLICT (id) DO UPDATE SET text = $2, until = excluded.until"""


class Postgres(Driver):
    """PostgreSQL with JSONB and PgQueuer, whose worker claims as many jobs at once as it has slots."""

    store = "postgres"

    async def open(self, stack: AsyncExitStack) -> None:
        import asyncpg
        from pgqueuer import AsyncpgDriver, Queries

        pool = asyncpg.create_pool(self.address, min_size=_CONNECTIONS, max_size=_CONNECTIONS, reset=_no_reset)
        self._pool = await stack.enter_async_context(pool)
        await self._pool.execute(_TABLES)
        self._queue, self._driver_on = Queries.from_asyncpg_pool(self._pool), AsyncpgDriver
        await self._queue.install()

    async def fill(self) -> None:
        await self._pool.executemany(_INSERT, [(number, json.dumps(order_of(number))) for number in range(STORED)])

    async def analyze(self) -> None:
        await self._pool.execute("ANALYZE orders, pgqueuer")

    async def enqueue(self, number: int, queue: Any = None) -> None:
        await (queue or self._queue).enqueue("job", json.dumps(job_of(number)).encode())

    async def order(self, number: int) -> None:
        async with self._pool.acquire() as connection, connection.transaction():
            await self.insert(number, connection)
            await self.enqueue(number, replace(self._queue, driver=self._driver_on(connection)))
            await connection.execute("DELETE FROM pages WHERE id = $1", number)

    async def cached(self, user: int) -> str:
        text = await self._pool.fetchval("SELECT text FROM pages WHERE id = $1 AND until > now()", user)
        if text is None:
            text = await self.render(user)
            await self._pool.execute(_CACHE, user, text)
        return str(text)

    async def insert(self, number: int, connection: Any = None) -> None:
        await (connection or self._pool).execute(_INSERT, STORED + number, json.dumps(order_of(STORED + number)))

    async def find(self, number: int) -> object:
        return json.loads(await self._pool.fetchval("SELECT doc FROM orders WHERE id = $1", number % STORED))

    async def page(self, number: int) -> object:
        query = f"SELECT doc FROM orders WHERE doc->>'user' = $1 ORDER BY (doc->>'at')::bigint DESC LIMIT {PAGE}"
        return [json.loads(row[0]) for row in await self._pool.fetch(query, f"user{number % USERS}")]

    async def update(self, number: int) -> None:
        change = "jsonb_set(doc, '{views}', to_jsonb((doc->>'views')::int + 1))"
        await self._pool.execute(f"UPDATE orders SET doc = {change} WHERE id = $1", number % STORED)

    async def totals(self) -> tuple[int, int]:
        orders, views = await self._pool.fetchrow("SELECT count(*), sum((doc->>'views')::int) FROM orders")
        return orders, views

    async def jobs(self) -> int:
        return int(await self._pool.fetchval("SELECT count(*) FROM pgqueuer"))

    def worker(self, slots: int) -> list[str]:
        return ["-m", __name__, self.address, str(slots)]


class PolledPostgres(Postgres):
    """PostgreSQL without PgQueuer's NOTIFY, which lets only one transaction commit at a time."""

    loads = ("enqueue", "order")

    async def open(self, stack: AsyncExitStack) -> None:
        await super().open(stack)
        await self._pool.execute("ALTER TABLE pgqueuer DISABLE TRIGGER USER")


async def _no_reset(connection: object) -> None:
    """Save the round trip with which the pool would reset each returned connection."""


async def _work(address: str, slots: int) -> None:
    import asyncpg
    from pgqueuer import PgQueuer

    async def run(job: Any) -> None:
        await run_job(json.loads(job.payload))

    worker = PgQueuer.from_asyncpg_connection(await asyncpg.connect(address))
    worker.entrypoint("job")(run)
    await worker.qm.run(batch_size=slots)


if __name__ == "__main__":
    uvloop.run(_work(sys.argv[1], int(sys.argv[2])))
