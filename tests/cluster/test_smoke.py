"""The quick suite on real processes: a write through each interface survives a killed leader and a restart."""

import asyncio
import subprocess
import sys
from collections.abc import Callable
from typing import NamedTuple

import pymongo
import pytest
import redis

import zkv
from tests.cluster.load import CheckedLoad
from tests.cluster.rounds import KINDS, run_round
from tests.gateway.http.requests import ask
from zkv.testing import Cluster

pytestmark = [pytest.mark.cluster, pytest.mark.smoke]

TIMEOUT_S = 30.0


class Interface(NamedTuple):
    """`write` stores a text under a key, and `read` returns it."""

    write: Callable[[Cluster, str, str], None]
    read: Callable[[Cluster, str], str]


def write_by_client(cluster: Cluster, key: str, text: str) -> None:
    with cluster.client(timeout_s=TIMEOUT_S) as client:
        client.put(key, text)


def read_by_client(cluster: Cluster, key: str) -> str:
    with cluster.client(timeout_s=TIMEOUT_S) as client:
        return client.get(key).decode()


def write_by_asyncio(cluster: Cluster, key: str, text: str) -> None:
    async def write() -> None:
        async with await zkv.connect_async(cluster.address, timeout_s=TIMEOUT_S) as client:
            await client.put(key, text)

    asyncio.run(write())


def write_by_command(cluster: Cluster, key: str, text: str) -> None:
    subprocess.run([sys.executable, "-m", "zkv", "put", key, text, "--address", cluster.address], check=True)


def write_by_redis(cluster: Cluster, key: str, text: str) -> None:
    with redis.from_url(cluster.redis_url) as client:
        client.hset(key, "text", text)


def read_by_redis(cluster: Cluster, key: str) -> str:
    with redis.from_url(cluster.redis_url) as client:
        return client.hget(key, "text").decode()


def write_by_mongodb(cluster: Cluster, key: str, text: str) -> None:
    with pymongo.MongoClient(cluster.mongo_uri) as client:
        client.shop.notes.insert_one({"_id": key, "text": text})


def read_by_mongodb(cluster: Cluster, key: str) -> str:
    with pymongo.MongoClient(cluster.mongo_uri) as client:
        return client.shop.notes.find_one({"_id": key})["text"]


def write_by_http(cluster: Cluster, key: str, text: str) -> None:
    status, body = ask(cluster.http_url.removeprefix("http://"), "PUT", f"/v1/tables/default/keys/{key}", text)
    assert status in (200, 201), body


def read_by_http(cluster: Cluster, key: str) -> str:
    return ask(cluster.http_url.removeprefix("http://"), "GET", f"/v1/tables/default/keys/{key}")[1]


INTERFACES = {
    "python": Interface(write_by_client, read_by_client),
    "asyncio": Interface(write_by_asyncio, read_by_client),
    "command": Interface(write_by_command, read_by_client),
    "redis": Interface(write_by_redis, read_by_redis),
    "mongodb": Interface(write_by_mongodb, read_by_mongodb),
    "http": Interface(write_by_http, read_by_http),
}


@pytest.mark.parametrize("name", INTERFACES)
def test_write_is_read_back(cluster: Cluster, name: str) -> None:
    INTERFACES[name].write(cluster, f"first-{name}", "red shoes")
    assert INTERFACES[name].read(cluster, f"first-{name}") == "red shoes"


@pytest.mark.promise("applied-once", "available", "durable", "linearizable")
def test_killed_leader_causes_no_lost_write_or_stale_read(cluster: Cluster) -> None:
    load = CheckedLoad(cluster.address, outstanding=16, readers=4)
    load.start()
    run_round(cluster, load, KINDS["leader"])
    found = load.stop()
    assert found.faults == []
    assert found.operations > 0


@pytest.mark.promise("durable")
def test_writes_survive_when_every_process_is_killed(cluster: Cluster) -> None:
    for name, interface in INTERFACES.items():
        interface.write(cluster, f"kept-{name}", f"written by {name}")
    for process in cluster.running():
        cluster.kill(process)
    cluster.start(*cluster.names)
    cluster.wait_until_whole()
    cluster.start("gateway1")
    found = {name: interface.read(cluster, f"kept-{name}") for name, interface in INTERFACES.items()}
    assert found == {name: f"written by {name}" for name in INTERFACES}
