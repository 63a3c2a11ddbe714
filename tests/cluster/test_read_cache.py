"""Clients with a read cache, on real processes."""

import asyncio
import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

import zkv
from tests.conformance.forks import run_in_child
from zkv import limits
from zkv.core.client.cache.read_cache import MISS
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster
CACHE = 1_000_000
HOLDER = """
import sys, zkv

client = zkv.connect(sys.argv[1], cache=1_000_000)
while client.cache_statistics().hits < 3:
    client.get("held")
print("cached", flush=True)
while True:
    client.get("held")
"""


@pytest.fixture
def client(cluster: Cluster) -> Iterator[zkv.Client]:
    with zkv.connect(cluster.address, timeout_s=20, cache=CACHE) as client:
        yield client


def hit(client: zkv.Client, read: Callable[[], Any]) -> Any:
    """Repeat the read until the cache has answered it often enough to keep its key. Returns the last result."""
    end_s, hits = time.monotonic() + 20, 0
    while True:
        before = client.cache_statistics().hits
        result = read()
        hits = hits + 1 if client.cache_statistics().hits > before else 0
        if hits == limits.CACHE_HITS_MIN:
            return result
        assert time.monotonic() < end_s, "the cache does not answer"


@pytest.mark.rule(61)
def test_hits_show_the_writes_of_all_clients(cluster: Cluster, client: zkv.Client) -> None:
    with cluster.client(timeout_s=20) as other:
        assert hit(client, lambda: client.get("k")) is None
        version = other.put("k", "1", ttl_s=600)
        assert client.get("k") == b"1"
        entry = hit(client, lambda: client.get_entry("k"))
        assert (entry.value, entry.version, 500 < entry.ttl_s <= 600) == (b"1", version, True)
        other.transact(lambda txn: [txn.put(key, "2") for key in "klmn"])
        assert client.get("k") == b"2"
        assert hit(client, lambda: client.mget(["k", "l"])) == {b"k": b"2", b"l": b"2"}
        assert (client.increment("k"), client.get("k")) == (3, b"3")
        assert client.cache_statistics().invalidations > 0
        assert other.cache_statistics() == (0, 0, 0, 0, 0)


def test_threads_never_read_an_older_value_than_was_written(cluster: Cluster, client: zkv.Client) -> None:
    with cluster.client(timeout_s=20) as other, ThreadPoolExecutor(3) as pool:
        for _ in range(10):
            hit(client, lambda: client.get("counter"))
            count = other.increment("counter")
            assert {*pool.map(lambda _: client.get("counter"), range(6))} == {b"%d" % count}


def test_callers_share_no_value_and_large_values_are_whole(client: zkv.Client) -> None:
    lists, large = client.table("default", codec="json"), os.urandom(limits.VALUE_BYTES_MAX + 1)
    lists.put("list", [1])
    hit(client, lambda: lists.get("list")).append(2)
    assert lists.get("list") == [1]
    client.put("large", large)
    assert [client.get("large"), client.mget(["large"])[b"large"]] == [large] * 2


def test_hit_checks_its_arguments_and_ends_with_the_client(cluster: Cluster, client: zkv.Client) -> None:
    hit(client, lambda: client.get("checked"))
    with pytest.raises(zkv.InvalidRequest, match="timeout_s"):
        client.get("checked", timeout_s=-1)
    client.close()
    with pytest.raises(zkv.InvalidRequest, match="closed"):
        client.get("checked")
    options: dict[str, Any]
    for options in ({"cache": True}, {"cache": -1}, {"cache": 100}, {"cache": CACHE, "direct": False}):
        with pytest.raises(zkv.InvalidRequest, match="cache"):
            zkv.connect(cluster.address, **options)


@pytest.mark.rule(61)
def test_forked_child_has_a_cache_of_its_own(cluster: Cluster, client: zkv.Client) -> None:
    hit(client, lambda: client.get("forked"))

    def child() -> None:
        assert client._cache.answer(zkv.requests.get("forked")) is MISS  # at once, while the parent's lease lasts
        with cluster.client(timeout_s=20) as other:
            other.put("forked", "new")
        assert client.cache_statistics().keys == 0
        assert client.get("forked") == hit(client, lambda: client.get("forked")) == b"new"

    assert run_in_child(child) == 0
    assert client.get("forked") == b"new"


def test_asyncio_client_has_hits(cluster: Cluster) -> None:
    async def run() -> None:
        async with await zkv.connect_async(cluster.address, timeout_s=20, cache=CACHE) as client, asyncio.timeout(60):
            for value in (b"1", b"2"):
                await client.put("async", value)
                hits = client.cache_statistics().hits
                while client.cache_statistics().hits == hits:
                    assert await client.get("async") == value

    asyncio.run(run())


def test_task_with_only_hits_lets_other_tasks_run(cluster: Cluster) -> None:
    """The client's own turns are among them. Without those, each write of the key waits until the lease ends."""

    async def run() -> None:
        async with await zkv.connect_async(cluster.address, timeout_s=20, cache=CACHE) as client, asyncio.timeout(60):
            for read in (client.get, client.get_entry):
                while not client.cache_statistics().hits:
                    await read("polled")
                for _ in range(20):
                    other, before = asyncio.create_task(asyncio.sleep(0)), client.cache_statistics().hits
                    while not other.done():
                        await read("polled")
                    assert client.cache_statistics().hits - before < 500

    asyncio.run(run())


def test_hits_end_with_their_table(cluster: Cluster, client: zkv.Client) -> None:
    with cluster.client(timeout_s=20) as other:
        for value in (b"1", b"2"):
            other.create_table("dropped", shards=1)
            other.put("k", value, table="dropped")
            assert hit(client, lambda: client.get("k", table="dropped")) == value
            other.drop_table("dropped")
            with pytest.raises(zkv.NoSuchTable):
                client.get("k", table="dropped")


def test_write_of_a_key_of_a_killed_holder_completes(cluster: Cluster, client: zkv.Client) -> None:
    def waited() -> int:
        return sum([one.get("cache_waited_writes", 0) for one in client.status().values() if one])

    before, end_s = waited(), time.monotonic() + 60
    while waited() == before:  # on a slow machine, the lease can end before the write arrives
        assert time.monotonic() < end_s, "no write has waited for the holder"
        with subprocess.Popen([sys.executable, "-c", HOLDER, cluster.address], stdout=subprocess.PIPE) as holder:
            try:
                assert holder.stdout is not None
                assert holder.stdout.readline() == b"cached\n"
            finally:
                holder.kill()
        assert client.increment("held") == int(client.get("held") or b"")
