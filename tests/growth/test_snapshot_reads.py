"""Reads of documents on a snapshot cost the rows that they need. With -s, it prints the counts."""

import asyncio
import sys
from contextlib import closing
from functools import cache

import pytest

from tests.growth.cluster import CountedCluster, pass_time
from tests.growth.meters import ROWS

pytestmark = [pytest.mark.slow, pytest.mark.interpreted]

MATCHES, COUNTS = 1_500, 17
SIZES = (2_000, 6_000)


@cache
def rows_read(documents: int) -> dict[str, int]:
    """The rows that all nodes read for a report of 100 documents, and for COUNTS counts with and without a writer."""

    async def fill():
        session = await cluster.driver.mongo(0, is_hasty=False)
        await session.command({"createIndexes": "orders", "indexes": [{"key": {"at": 1}, "name": "at"}]})
        for first in range(0, documents, 1_000):
            await session.command({"insert": "orders", "documents": [{"at": first + n} for n in range(1_000)]})
        await pass_time(10)

    async def report():
        session = await cluster.driver.mongo(0, is_hasty=False)
        find = {"find": "orders", "sort": {"at": -1}, "limit": 100, "readConcern": {"level": "snapshot"}}
        assert len((await session.command(find))["cursor"]["firstBatch"]) == 100

    async def count():
        session = await cluster.driver.mongo(0, is_hasty=False)
        for _ in range(COUNTS):
            reply = await session.command({"count": "orders", "query": {"at": {"$gte": documents - MATCHES}}})
            assert reply["n"] >= MATCHES

    async def count_beside_inserts():
        session = await cluster.driver.mongo(1, is_hasty=False)
        insert = {"insert": "orders", "documents": [{"at": documents}]}
        await session.command(insert)
        counting = asyncio.create_task(count())
        while not counting.done():
            await session.command(insert)
        await counting

    with closing(CountedCluster(("mongo",))) as cluster:
        cluster.run(fill())
        rows = {work.__name__: cluster.run(work())[ROWS] for work in (report, count, count_beside_inserts)}
    sys.stdout.write(f"\n{documents} documents: {rows}")
    return rows


def test_a_report_of_100_documents_reads_few_rows() -> None:
    assert all(200 <= rows_read(size)["report"] <= 1_000 for size in SIZES)


def test_a_count_beside_matching_inserts_reads_about_as_much_as_one_alone() -> None:
    assert all(rows_read(size)["count_beside_inserts"] <= 1.5 * rows_read(SIZES[0])["count"] for size in SIZES)
