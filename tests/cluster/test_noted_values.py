"""Each way to store a value keeps its notes, also as the first call of a client."""

import asyncio
from datetime import date, datetime
from decimal import Decimal
from typing import Any
from uuid import UUID
from zoneinfo import ZoneInfo

import pytest
from pydantic import BaseModel

import zkv
from zkv.testing import run_jobs

pytestmark = pytest.mark.cluster

AT = datetime(2027, 3, 27, 9, tzinfo=ZoneInfo("Europe/Madrid"))
ROWS = [{"id": UUID(int=7), "day": date(2027, 3, 27), "at": AT, "total": Decimal("19.90")}]


class Patch(BaseModel):
    name: str | None = None
    phone: str | None = None


def test_jobs_and_cached_results_keep_types_and_zones(zkv_client: zkv.Client) -> None:
    app = zkv_client.app("site")

    @app.task
    def echo(at: datetime, rows: Any) -> tuple[datetime, list[dict[str, Any]]]:
        return at, rows

    @app.memoize(ttl_s=60, name="report")
    def report() -> list[dict[str, Any]]:
        return ROWS

    job = echo.enqueue(AT, ROWS)
    assert run_jobs(app) == 1
    assert (repr(job.result()), repr([report(), report()])) == (repr((AT, ROWS)), repr([ROWS, ROWS]))

    patches = app.queue("patches", codec=Patch)
    patches.put(Patch(name="Ada"))
    assert patches.claim(timeout_s=10).value.model_dump(exclude_unset=True) == {"name": "Ada"}


@pytest.mark.parametrize("way", ["put", "mput", "append", "put within", "append within", "queue", "task"])
def test_first_call_of_a_client_stores_notes(zkv_shared_cluster: Any, zkv_client: zkv.Client, way: str) -> None:
    zkv_client.create_table("rows", "range", delimiter="/", if_not_exists=True)

    async def echo(rows: Any) -> Any:
        return rows

    async def store() -> object:
        client = zkv.AsyncLazyClient(zkv_shared_cluster.address)
        table, queue, task = client.table("rows", codec="json"), client.queue("rows"), client.app("site").task(echo)
        try:
            if way == "queue":
                await queue.put(ROWS)
                return (await queue.claim(timeout_s=10)).value
            if way == "task":
                job = await task.enqueue(ROWS)
                (app := zkv_client.app("site")).task(echo)
                await asyncio.to_thread(run_jobs, app)
                return await job.result(timeout_s=10)
            if way.endswith("within"):
                async with client.transaction() as txn:
                    getattr(table.within(txn), way.split()[0])(f"{way}/", ROWS)
            else:
                await (table.mput({"mput/": ROWS}) if way == "mput" else getattr(table, way)(f"{way}/", ROWS))
            [(_, rows)] = zkv_client.table("rows", codec="json").scan(prefix=f"{way}/".encode())
            return rows
        finally:
            await client.close()

    assert repr(asyncio.run(store())) == repr(ROWS)
