"""The operations of several requests behave alike in the synchronous and the asyncio client, with real processes."""

import asyncio
from array import array
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from datetime import timedelta
from typing import Any
from uuid import uuid4

import pytest

import zkv
from tests.conformance.blocking import blocking_client
from zkv.documents import methods
from zkv.testing.cluster import Cluster

pytestmark = pytest.mark.cluster
MINUTE = timedelta(minutes=1)
TABLE = "ordered"  # two shards, which meet at "m"


@pytest.fixture(scope="module")
def address() -> Iterator[str]:
    with Cluster(nodes=1) as cluster:
        with cluster.client() as client:
            client.create_table(TABLE, "range", splits=["m"], delimiter="/")
        yield cluster.address


@pytest.fixture(scope="module")
def other(address: str) -> Iterator[zkv.Client]:
    with zkv.connect(address) as client:
        yield client


@pytest.fixture(scope="module", params=[zkv.connect, blocking_client], ids=["sync", "asyncio"])
def client(request: pytest.FixtureRequest, address: str) -> Iterator[Any]:
    with request.param(address) as client:
        yield client


@pytest.fixture
def key() -> str:
    """A new key of the first shard."""
    return uuid4().hex


def test_increment_sets_the_ttl_of_a_new_counter_only(client: Any, key: str) -> None:
    assert [client.increment(key, 2, ttl_s=ttl_s) for ttl_s in (MINUTE, 3_600, None)] == [2, 4, 6]
    assert 0 < client.get_entry(key).ttl_s <= 60
    client.put(key, "0")
    assert (client.increment(key, ttl_s=60), client.get_entry(key).ttl_s) == (1, None)
    client.put(key, "text")
    with pytest.raises(zkv.ConditionFailed):
        client.increment(key, ttl_s=60)


def test_counter_begins_again_after_its_ttl(client: Any, key: str) -> None:
    feed = client.watch(key, table=TABLE, keep_s=MINUTE, timeout_s=MINUTE)
    assert client.receipt(zkv.requests.increment(key, 5, table=TABLE, ttl_s=0.001)).result == 5
    assert [next(feed).value, next(feed).value] == [b"5", None]
    assert [client.increment(key, table=TABLE, ttl_s=60) for _ in range(2)] == [1, 2]
    assert [next(feed).value, next(feed).value] == [b"1", b"2"]


def test_mput_gives_each_row_the_ttl(client: Any, key: str) -> None:
    rows = {f"{letter}{key}".encode(): b"v" for letter in "zayb"}
    versions = client.mput(rows, table=TABLE, ttl_s=MINUTE)
    entries = {name: client.get_entry(name, table=TABLE) for name in rows}
    assert list(versions.items()) == [(name, entry.version) for name, entry in entries.items()]
    assert all(0 < entry.ttl_s <= 60 for entry in entries.values())
    assert client.mput({}, ttl_s=1) == {}
    with pytest.raises(zkv.NoSuchTable) as failed:
        client.mput(rows, table="none", ttl_s=1)
    assert list(failed.value.results) == list(rows)


def test_buffers_are_values_and_are_copied(client: Any, key: str) -> None:
    for value in (bytearray(b"ab"), memoryview(b"xaxb")[1::2], array("B", b"ab")):
        client.put(key, value)
        assert client.get(key) == b"ab"
    buffer = bytearray(b"old")
    with client.transaction() as txn:
        txn.put(key, buffer)
        buffer[:] = b"changed"
    assert client.get(key) == b"old"
    with pytest.raises(zkv.InvalidRequest, match="int"):
        client.put(key, 5)


def test_transaction_is_repeated_after_a_conflict(client: Any, other: zkv.Client, key: str) -> None:
    seen = []

    def double(txn: Any) -> dict[bytes, bytes | None]:
        seen.append(txn.get(key, table=TABLE))
        if len(seen) == 1:
            with zkv.outside_transaction():
                other.put(key, "4", table=TABLE)
            assert txn.has_conflict()
        txn.put(key, str(2 * int(seen[-1] or 0)), table=TABLE)
        txn.increment("z" + key, table=TABLE, ttl_s=MINUTE)
        assert txn.scan(prefix="z" + key, table=TABLE) == [(b"z" + key.encode(), b"1")]
        return txn.mget([key, "absent"], table=TABLE)

    assert client.transact(double, timeout_s=MINUTE) == {key.encode(): b"8", b"absent": None}
    assert seen == [None, b"4"]
    assert 0 < client.get_entry("z" + key, table=TABLE).ttl_s <= 60


def test_transaction_appends_in_one_shard(client: Any, key: str) -> None:
    with client.transaction() as txn:
        assert txn.get(f"{key}/head", table=TABLE) is None
        first, second = (txn.append(f"{key}/log/", value, table=TABLE) for value in "12")
        assert txn.scan(prefix=f"{key}/log/", table=TABLE) == []
        with pytest.raises(zkv.InvalidRequest, match="commit"):
            _ = first.key
    assert list(client.scan(prefix=key, table=TABLE)) == [(first.key, b"1"), (second.key, b"2")]
    txn = client.transaction()
    txn.append(f"{key}/log/", "3", table=TABLE)
    txn.put("z" + key, "v", table=TABLE)
    with pytest.raises(zkv.InvalidRequest, match="several shards") as refused:
        txn.commit()
    assert (refused.value.effect, client.get("z" + key, table=TABLE)) == ("none", None)


def test_lock_is_held_for_its_block(client: Any, other: zkv.Client, key: str) -> None:
    with client.lock(key, ttl_s=MINUTE, wait_s=timedelta(0)) as lock:
        assert (lock.owned(), other.lock(key).acquire(wait_s=0)) == (True, False)
        lock.extend(2 * MINUTE)
        assert lock.remaining_s > 60
        with pytest.raises(zkv.Timeout), client.lock(key, wait_s=timedelta(milliseconds=20)):
            pass
    assert (lock.token, other.get(key)) == (None, None)
    with pytest.raises(zkv.ConditionFailed, match="lost"), client.lock(key):
        other.delete(key)


def test_keys_of_a_lease_end_with_its_block(client: Any, key: str) -> None:
    with suppress(KeyError), client.lease(MINUTE) as lease:
        lease.put(key, bytearray(b"v"))
        lease.renew(timeout_s=MINUTE)
        assert client.get(key) == b"v"
        raise KeyError
    assert (client.get(key), lease.remaining_s) == (None, 0)


def test_wait_and_delete_range(client: Any, key: str) -> None:
    client.mput({f"{key}/{number}": "v" for number in range(4)}, table=TABLE)
    assert client.wait(f"{key}/0", version=0, table=TABLE)
    assert not client.wait(prefix=f"{key}/", table=TABLE, timeout_s=timedelta(milliseconds=150))
    assert client.delete_range(f"{key}/0", f"{key}/1", table=TABLE) == 1
    assert client.delete_range(prefix=key, table=TABLE) == 3


def test_snapshot_shows_one_moment(client: Any, key: str) -> None:
    client.mput({key: "old", "y" + key: "old"}, table=TABLE)
    with client.snapshot(TABLE, "default", timeout_s=MINUTE) as view:
        client.put(key, "new", table=TABLE)
        client.put(key, "new")
        rows = {entry.key: entry.value for page in view.pages(TABLE) for entry in page}
        assert rows[key.encode()] == rows[b"y" + key.encode()] == b"old"
        assert key.encode() not in dict(list(view.scan()))
        with pytest.raises(zkv.InvalidRequest, match="read before"):
            view.scan(TABLE)


def test_cursor_continues_where_it_is(client: Any, key: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(methods, "BATCH_DOCUMENTS", 2)
    shop = client.documents(key)
    shop.users.insert_many([{"_id": number} for number in range(3)])
    for cursor in (shop.users.find().sort("_id"), shop.users.aggregate([{"$sort": {"_id": 1}}])):
        assert (next(cursor), cursor.to_list(), cursor.to_list()) == ({"_id": 0}, [{"_id": 1}, {"_id": 2}], [])
    cursor = shop.users.find()
    next(cursor)
    with pytest.raises(zkv.InvalidRequest, match="limit"):
        cursor.limit(1)
    shop.users.aggregate([{"$out": "copy"}])
    shop.transact(lambda both: both.copy.delete_one({"_id": 0}), timeout_s=MINUTE)
    assert shop.copy.count_documents({}) == 2


def test_queries_take_a_collation(client: Any, key: str) -> None:
    users, english = client.documents(key).users, {"locale": "en"}
    users.insert_many([{"_id": "Zoe"}, {"_id": "adam"}])
    expected = [{"_id": "adam"}, {"_id": "Zoe"}]
    assert users.find(sort="_id", collation=english).to_list() == expected
    assert users.aggregate([{"$sort": {"_id": 1}}], collation=english).to_list() == expected


def test_cursors_return_pages(client: Any, key: str) -> None:
    @dataclass
    class Note:
        id: int

    notes = client.documents(key).collection("notes", Note)
    notes.insert_many(map(Note, range(3)))
    first = notes.find().sort("id", -1).page(2)
    assert first.items == [Note(2), Note(1)]
    assert notes.raw.find().sort("_id", -1).page(2, after=first.next) == zkv.Page([{"_id": 0}], None)
    inside = client.documents(key).transact(lambda shop: shop.notes.find().sort("_id", -1).page(2, after=first.next))
    assert inside.items == [{"_id": 0}]


def test_argument_of_pymongo_is_refused_by_name(client: Any, key: str) -> None:
    shop = client.documents(key)
    for name, call in {
        "batch_size": lambda: shop.users.find({}, batch_size=10),
        "session": lambda: shop.users.create_index("name", session=None),
        "hint": lambda: shop.users.update_one({}, {"$set": {"a": 1}}, upsert=True, hint="a_1"),
        "capped": lambda: shop.create_collection("log", capped=True),
        "without a name": lambda: shop.users.update_one({}, {"$set": {"a": 1}}, True),
    }.items():
        with pytest.raises(zkv.UnsupportedArgument, match=name):
            call()
    assert shop.list_collection_names() == []


def test_function_of_the_other_kind_is_refused_by_transact(address: str, other: zkv.Client, key: str) -> None:
    class Awaitable:
        def __await__(self) -> Iterator[None]:
            yield

    async def coroutine(txn: object) -> None:
        pass

    def writes_first(txn: zkv.Transaction) -> Awaitable:
        txn.put(key, "v")
        return Awaitable()

    async def plain_functions() -> None:
        async with await zkv.connect_async(address) as client:
            for transact in (client.transact, client.documents(key).transact):
                with pytest.raises(zkv.InvalidRequest, match="async def"):
                    await transact(lambda txn: None)

    shop = other.documents(key)
    for transact, function in ((other.transact, coroutine), (other.transact, writes_first), (shop.transact, coroutine)):
        with pytest.raises(zkv.InvalidRequest, match="async function"):
            transact(function)
    assert other.get(key) is None
    asyncio.run(plain_functions())


@pytest.mark.parametrize("kind", ["lock", "lease"])
def test_task_that_is_cancelled_at_any_point_leaves_no_row(address: str, key: str, kind: str) -> None:
    async def hold(client: zkv.AsyncClient, entered: asyncio.Event) -> None:
        async with client.lock(key, ttl_s=600) if kind == "lock" else client.lease(600) as held:
            if kind == "lease":
                await held.put(key, "v")
            entered.set()
            await asyncio.Future()

    async def cancel_ever_later() -> None:
        async with await zkv.connect_async(address) as client:
            entered, turns = asyncio.Event(), 1
            while not entered.is_set():
                task = asyncio.create_task(hold(client, entered))
                for _ in range(turns):
                    await asyncio.sleep(0)
                task.cancel()
                await asyncio.wait({task})
                assert task.cancelled()
                await client.delete(key + "after")  # a round trip after the requests of the task
                assert await client.get(key) is None, f"cancelled after {turns} turns"
                turns += 1 + turns // 4

    asyncio.run(cancel_ever_later())


def test_cancelled_wait_for_a_lock_does_not_take_it_later(address: str, other: zkv.Client, key: str) -> None:
    async def give_up() -> None:
        async with await zkv.connect_async(address) as client:
            with other.lock(key), pytest.raises(TimeoutError):
                await asyncio.wait_for(client.lock(key).acquire(), 0.1)
            assert len(asyncio.all_tasks()) == 1
            assert await client.get(key) is None

    asyncio.run(give_up())
