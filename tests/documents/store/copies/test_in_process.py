"""The copies of real clients: their setting, rights, transactions and cached functions, `close`, and a fork."""

import asyncio
import os
import subprocess
import sys
from itertools import count
from threading import Event

import pytest

import zkv
from tests.client.tenants.conftest import app as app
from tests.cluster import users
from tests.cluster.waits import wait_until
from tests.documents.store.copies.items import ALL, Items
from zkv.client.documents import copies
from zkv.documents.store.copies.pool import Copies
from zkv.lab.loads import backups
from zkv.testing import Cluster

cluster = pytest.mark.cluster


@pytest.fixture
def pool(monkeypatch):
    """A new pool of the process, which loads at once."""
    monkeypatch.setattr(copies, "_pools", [])
    monkeypatch.delenv(copies.MEMORY_VARIABLE, raising=False)
    (own := copies.pool_of_process()).is_eager = True
    return own


def warm(pool, call):
    before = pool.answered
    wait_until(lambda: (call(), pool.answered > before)[1], "a copy answers")


@pytest.mark.parametrize(("text", "mib"), [("", 128), ("0", 0), ("5", 5)])
def test_the_variable_sets_the_memory(monkeypatch, text, mib):
    monkeypatch.setattr(copies, "_pools", [])
    monkeypatch.setenv("ZKV_COPIES_MIB", text)
    assert copies.pool_of_process().bytes_max == mib * 1024 * 1024


@pytest.mark.parametrize("text", ["-1", "1.5", "1GiB"])
def test_an_invalid_variable_is_refused(monkeypatch, text):
    monkeypatch.setattr(copies, "_pools", [])
    monkeypatch.setenv("ZKV_COPIES_MIB", text)
    with pytest.raises(zkv.InvalidRequest, match="ZKV_COPIES_MIB must be a whole number"):
        copies.pool_of_process()


def test_without_memory_no_query_sends_a_request_for_a_copy():
    items = Items(bytes_max=0)
    assert ([items.count() for _ in range(20)], items.refreshes) == ([10] * 20, 0)


def test_a_thread_frees_idle_copies_and_ends_with_the_last(pool, monkeypatch):
    items, may_sweep, [swept] = Items(), Event(), copies._pools
    monkeypatch.setattr(copies, "time", type("Time", (), {"sleep": lambda _: may_sweep.wait(30)}))
    own = items.database(items.new_store(Copies(pool, object(), 1.0))).items
    for _ in range(2):
        may_sweep.clear()
        assert (own.count_documents(ALL), pool.size > 0) == (10, True)
        may_sweep.set()
        wait_until(lambda: not pool.size and not swept()._is_sweeping, "the copy is freed")


@cluster
@pytest.mark.parametrize("connect", [zkv.connect, zkv.LazyClient])
def test_close_frees_the_copies(zkv_client, pool, connect):
    client = connect()
    client.documents("shop").items.insert_one({"n": 0})
    warm(pool, lambda: client.documents("shop").items.count_documents(ALL))
    client.close()
    assert pool.size == 0


@cluster
@pytest.mark.parametrize("connect", [zkv.AsyncClient, zkv.AsyncLazyClient])
def test_close_frees_the_copies_of_asyncio(zkv_client, pool, connect):
    async def main():
        client = connect()
        await client.documents("shop").items.insert_one({"n": 0})
        while not pool.answered:
            await client.documents("shop").items.count_documents(ALL)
        await client.close()
        assert pool.size == 0

    asyncio.run(main())


@cluster
def test_a_read_of_a_copy_is_a_plain_read_in_a_transaction(pool, app):
    def change(txn):
        items.within(txn).insert_one({"n": items.count_documents(ALL)})

    items = app.collection("items")
    items.insert_one({"n": 0})
    warm(pool, lambda: items.count_documents(ALL))
    before = pool.answered
    with pytest.raises(zkv.InvalidRequest, match="has read that without `within"):
        app.transact(change)
    assert pool.answered > before


@cluster
def test_a_cached_result_ends_with_the_tenant_whose_copy_it_has_read(pool, app, zkv_client):
    items, runs = app.collection("items", per_tenant=True), count()

    @app.memoize(ttl_s=600, name="total")
    def total() -> list[int]:
        with app.tenant("a"):
            return [items.count_documents(ALL), next(runs)]

    with app.tenant("a"):
        items.insert_one({"n": 0})
        warm(pool, lambda: items.count_documents(ALL))
    before = pool.answered
    assert (total(), total(), pool.answered) == ([1, 0], [1, 0], before + 1)
    other = zkv_client.app("billing").tenants
    assert other.drop("a")
    assert other.create("a")
    assert total() == [0, 1]


@cluster
@pytest.mark.slow
def test_a_restore_of_the_whole_table_ends_the_copy(pool):
    async def main(addresses):
        async with (
            zkv.AsyncClient(*addresses, timeout_s=30) as reader,
            zkv.AsyncClient(*addresses, timeout_s=30) as other,
        ):
            items = reader.documents("shop").items
            await items.insert_one({"n": 0})
            saved = await backups.backup(other, "documents")
            await items.insert_one({"n": 1})
            while not pool.answered:
                assert await items.count_documents(ALL) == 2
            await backups.restore(other, "documents", saved)
            assert [await items.count_documents(ALL) for _ in range(3)] == [1, 1, 1]

    with Cluster(nodes=1) as running:
        asyncio.run(main(running.addresses()))


@cluster
@pytest.mark.slow
@pytest.mark.rule(117)
def test_a_lost_right_takes_effect_as_for_other_reads(pool):
    def is_refused(call):
        try:
            call()
        except zkv.AccessDeniedError:
            return True
        return False

    with Cluster(nodes=1, secure=True) as running, running.client() as owner:
        owner.documents("shop").items.insert_one({"_id": 0, "n": 0})
        for words in (["role", "grant", "shop", "read", "documents.shop.*"], ["user", "add", "ann", "--role", "shop"]):
            assert users.command(running, *words).returncode == 0
        with zkv.connect(users.target(running)) as client, zkv.connect(users.target(running)) as other:
            items = client.documents("shop").items
            warm(pool, lambda: items.count_documents(ALL))
            assert users.command(running, "role", "revoke", "shop", "read", "documents.shop.*").returncode == 0
            wait_until(lambda: is_refused(lambda: other.documents("shop").items.find_one({"_id": 0})), "the refusal")
            assert (is_refused(lambda: items.count_documents(ALL)), pool.size) == (True, 0)


@cluster
@pytest.mark.slow
def test_a_forked_child_has_its_own_copies(zkv_client):
    text = """
import os, zkv
from zkv.client.documents.copies import pool_of_process
items = zkv.LazyClient().documents("shop").items
count = lambda: items.count_documents({"n": 0})
items.insert_one({"n": 0})
while not (parents := pool_of_process()).answered:
    count()
before = parents.answered
if not (child := os.fork()):
    items.insert_one({"n": 0})
    assert not pool_of_process().size
    while not pool_of_process().answered:
        assert count() == 2
    os._exit(parents.answered - before)
assert (os.waitpid(child, 0)[1], count()) == (0, 2)
"""
    variables = os.environ | {"ZKV_COPIES_MIB": "1"}
    ended = subprocess.run([sys.executable, "-c", text], env=variables, capture_output=True, text=True, check=False)
    assert ended.returncode == 0, ended.stderr
