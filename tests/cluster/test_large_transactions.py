"""Transactions of several parts on real processes, through both clients and each gateway."""

import asyncio
import json
from collections.abc import Iterator
from urllib.request import urlopen

import pymongo
import pytest
import redis

import zkv
from zkv.testing import Cluster

pytestmark = [pytest.mark.cluster, pytest.mark.release]

COUNT = 2_500


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(gateways=1) as cluster:
        yield cluster


def test_both_clients_commit_many_rows_and_many_bytes(cluster: Cluster) -> None:
    async def write_values() -> None:
        async with zkv.AsyncClient(cluster.address, timeout_s=60) as client, client.transaction() as txn:
            for number in range(12):
                txn.put(f"value/{number}", bytes(900_000))

    asyncio.run(write_values())
    with cluster.client(timeout_s=60) as client:
        client.create_table("many", shards=70)
        client.transact(lambda txn: [txn.put(str(number), "", table="many") for number in range(COUNT)])
        assert len(list(client.scan(table="many"))) == COUNT
        assert [len(value) for _, value in client.scan(prefix="value/")] == [900_000] * 12
        client.drop_table("many")


def test_http_transaction_has_many_operations_and_a_large_body(cluster: Cluster) -> None:
    puts = [{"op": "put", "key": f"http/{number}", "value": "x" * 4_000} for number in range(COUNT)]
    with urlopen(f"{cluster.http_url}/v1/transactions", json.dumps({"then": puts}).encode(), timeout=60) as response:
        assert json.load(response)["results"] == [{"stored": True}] * COUNT
    with cluster.client(timeout_s=60) as client:
        assert len(list(client.scan(prefix="http/"))) == COUNT


def test_redis_writes_many_keys_and_many_pages(cluster: Cluster) -> None:
    with redis.Redis.from_url(cluster.redis_url, socket_timeout=60) as database:
        keys = [f"key:{number}" for number in range(COUNT)]
        assert database.mset(dict.fromkeys(keys, "x"))
        assert database.eval("for i = 1, #KEYS do redis.call('APPEND', KEYS[i], 'y') end return 1", COUNT, *keys)
        assert database.mget(keys) == [b"xy"] * COUNT
        assert database.delete(*keys) == COUNT
        assert database.rpush("list", *[bytes(3_000)] * COUNT) == COUNT
        assert database.rename("list", "other")
        assert database.lrange("other", -1, -1) == [bytes(3_000)]


def test_change_stream_has_each_event_of_a_large_transaction(cluster: Cluster) -> None:
    with pymongo.MongoClient(cluster.mongo_uri) as client, client.start_session() as session:
        rows = client.shop.rows
        rows.create_index("a")
        rows.insert_many([{"_id": number, "a": number} for number in range(COUNT)])

        def change(session: pymongo.client_session.ClientSession) -> None:
            rows.update_many({"a": {"$lt": 2_000}}, {"$inc": {"a": -COUNT}}, session=session)
            rows.delete_many({"a": {"$gte": 2_000}}, session=session)

        with rows.watch() as stream:
            session.with_transaction(change)
            found = {
                event["documentKey"]["_id"]: event["operationType"] for event in (stream.next() for _ in range(COUNT))
            }
        assert found == {number: "update" if number < 2_000 else "delete" for number in range(COUNT)}
        assert rows.count_documents({"a": {"$lt": 0}}) == rows.estimated_document_count() == 2_000
