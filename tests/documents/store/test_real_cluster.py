"""The same operations on a real cluster and on the tests' memory have the same results."""

import asyncio
import random
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

import zkv
from tests.documents.store.memory import MemoryStore
from zkv import connect, connect_async
from zkv.cli import main as cli_main
from zkv.client import runners
from zkv.client.documents import blocking as documents
from zkv.client.documents.aio import AsyncDatabase
from zkv.client.documents.blocking import Database, Scope, new_store
from zkv.client.guards import PerProcess
from zkv.documents import methods
from zkv.documents.errors import DocumentError
from zkv.errors import Unavailable, ZkvError
from zkv.testing.cluster import Cluster

pytestmark = pytest.mark.cluster


@pytest.fixture(scope="module")
def address() -> Iterator[str]:
    with Cluster(nodes=1) as cluster:
        yield cluster.address


def play(shop: Database, *, is_sharded: bool) -> Iterator[Any]:
    """Random operations, and what they return."""
    source = random.Random(1)
    people = shop.create_collection(f"people{is_sharded}", sharded=is_sharded)
    yield people.create_index([("place", 1)])
    if not is_sharded:
        yield people.create_index("email", unique=True, sparse=True)
    for _ in range(60):
        number = source.randrange(40)
        spec: dict[str, Any] = source.choice([{"_id": number}, {"place": number % 5}, {"place": {"$gt": number % 7}}])
        try:
            match source.randrange(8):
                case 0 | 1:
                    yield people.insert_one({"_id": number, "place": number % 5, "email": f"{number % 30}@example.org"})
                case 2:
                    yield people.update_many(spec, {"$inc": {"place": 1}})
                case 3:
                    yield people.update_one(spec, {"$push": {"place": 3}})
                case 4:
                    yield people.replace_one({"_id": number}, {"place": [1, number]}, upsert=True)
                case 5:
                    yield people.find_one_and_delete(spec, sort="_id")
                case 6:
                    yield people.find(spec, sort=[("place", -1), ("_id", 1)], limit=5).to_list()
                case 7:
                    yield people.count_documents(spec)
        except DocumentError as error:
            yield error.code
    yield sorted(people.find(), key=lambda one: str(one["_id"]))
    yield people.count_documents({})


@pytest.mark.parametrize("is_sharded", [False, True])
def test_memory_behaves_like_a_cluster(address: str, is_sharded: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    memory = MemoryStore()
    with connect(address) as client:
        real = list(play(client.documents("shop"), is_sharded=is_sharded))
        monkeypatch.setattr(documents, "run", lambda client, steps: memory.run(steps))
        assert real == list(play(Database(Scope(client.ask, PerProcess(new_store)), "shop"), is_sharded=is_sharded))


def test_large_document_is_stored_in_pieces(address: str) -> None:
    with connect(address, timeout_s=30) as client:
        photos = client.documents("shop").photos
        photos.insert_one({"_id": 1, "photo": b"0" * 5_000_000})
        photos.update_one({"_id": 1}, {"$set": {"name": "ada"}})
        found = photos.find_one({"name": "ada"})
        assert found is not None
        assert found["photo"] == b"0" * 5_000_000
        assert photos.delete_one({"_id": 1}).deleted_count == 1


def test_async_client_has_the_same_methods(address: str) -> None:
    async def use() -> None:
        async with await connect_async(address) as client:
            users = client.documents("async").users
            await users.insert_many([{"_id": number} for number in range(3)])
            await asyncio.gather(*(users.update_one({"_id": 1}, {"$inc": {"visits": 1}}) for _ in range(20)))
            assert await users.find({"_id": {"$gt": 0}}).sort("_id", -1).to_list() == [
                {"_id": 2},
                {"_id": 1, "visits": 20},
            ]
            assert [one async for one in users.aggregate([{"$count": "n"}])] == [{"n": 3}]

    asyncio.run(use())


def test_transaction_moves_money_once(address: str) -> None:
    def move(bank: Database) -> None:
        source = bank.accounts.find_one({"_id": 1})
        assert source is not None
        bank.accounts.update_one({"_id": 1}, {"$set": {"money": source["money"] - 1}})
        bank.events.insert_one({"left": source["money"] - 1})
        bank.accounts.update_one({"_id": 2}, {"$inc": {"money": 1}})

    with connect(address, timeout_s=30) as client:
        bank = client.documents("bank")
        bank.accounts.insert_many([{"_id": 1, "money": 20}, {"_id": 2, "money": 0}])
        with ThreadPoolExecutor(4) as threads:
            for future in [threads.submit(bank.transact, move, timeout_s=60) for _ in range(12)]:
                future.result()
        assert [account["money"] for account in bank.accounts.find()] == [8, 12]
        assert sorted(bank.events.distinct("left")) == list(range(8, 20))
        with pytest.raises(DocumentError, match="cannot be nested"):
            bank.transact(lambda outer: outer.transact(move))


def test_transaction_is_repeated_if_it_would_see_a_part_of_another(address: str) -> None:
    totals: list[int] = []
    transfers = [10]

    def add_up(bank: Database) -> None:
        first = bank.accounts.find({"kind": "cash"}).to_list()
        if transfers:
            amount = transfers.pop()
            with zkv.outside_transaction():
                shop.accounts.update_many({}, {"$inc": {"money": -amount}})
                shop.savings.update_one({"_id": 1}, {"$inc": {"money": amount}})
        try:
            second = bank.savings.find().to_list()
        except DocumentError as error:
            raise LookupError("the savings cannot be read") from error
        totals.append(sum(one["money"] for one in first + second))

    with connect(address, timeout_s=30) as client:
        shop = client.documents("parts")
        shop.accounts.insert_one({"kind": "cash", "money": 50})
        shop.savings.insert_one({"_id": 1, "money": 50})
        shop.transact(add_up, timeout_s=60)
    assert totals == [100]


def test_concurrent_operations_of_an_async_transaction_all_count(address: str) -> None:
    async def visit(shop: AsyncDatabase) -> None:
        await asyncio.gather(*(shop.users.update_one({"_id": 1}, {"$inc": {"visits": 1}}) for _ in range(5)))

    async def use() -> None:
        async with await connect_async(address, timeout_s=30) as client:
            shop = client.documents("concurrent")
            await shop.users.insert_one({"_id": 1})
            await shop.transact(visit)
            assert await shop.users.find_one() == {"_id": 1, "visits": 5}

    asyncio.run(use())


def test_file_is_imported_as_documents(address: str, capsys: pytest.CaptureFixture[str], tmp_path: Path) -> None:
    people = tmp_path / "people.csv"
    people.write_text("name,age,phone\nada,36,007\ngrace,85.5,\nada,1,2\n")
    words = ["import", str(people), "--documents", "shop.imported", "--key", "name", "--address", address]
    assert cli_main.run(words) == 1
    assert "2 documents imported, 1 lines rejected\nline 4: E11000" in capsys.readouterr().err
    with connect(address) as client:
        found = client.documents("shop").imported.find().to_list()
    assert found == [{"_id": "ada", "age": 36, "phone": "007"}, {"_id": "grace", "age": 85.5, "phone": ""}]


def test_failed_import_tells_how_many_documents_are_stored(
    address: str, capsys: pytest.CaptureFixture[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    people = tmp_path / "people.jsonl"
    people.write_text("".join(f'{{"_id": {number}}}\n' for number in range(1_500)))
    calls, run = [], documents.run

    def fail_later(client: Any, steps: Any) -> Any:
        calls.append(steps)
        if len(calls) == 3:  # the first reads the declared models
            raise Unavailable("no leader")
        return run(client, steps)

    monkeypatch.setattr(documents, "run", fail_later)
    assert cli_main.run(["import", str(people), "--documents", "shop.half", "--address", address]) == 4
    assert capsys.readouterr().err.startswith("1,000 documents imported, 0 lines rejected\nzkv: no leader")


@pytest.mark.release
@pytest.mark.parametrize("is_sharded", [False, True])
def test_a_large_sum_beside_transfers_is_right(address: str, is_sharded: bool) -> None:
    stop, transfers, name = threading.Event(), [], f"accounts{is_sharded}"
    with connect(address) as client, connect(address) as other:
        accounts = client.documents("bank").create_collection(name, sharded=is_sharded)
        accounts.create_index("money")
        accounts.insert_many([{"_id": number, "money": 10} for number in range(5_000)])

        def transfer(bank: Database) -> None:
            bank[name].update_one({"_id": len(transfers) % 100}, {"$inc": {"money": -1}})
            bank[name].update_one({"_id": 4_999 - len(transfers) % 100}, {"$inc": {"money": 1}})

        def write() -> None:
            while not stop.is_set():
                transfers.append(other.documents("bank").transact(transfer))

        writer = threading.Thread(target=write)
        writer.start()
        group = {"$group": {"_id": None, "money": {"$sum": "$money"}}}
        try:
            for stages in [[group], [{"$match": {"money": {"$gt": -1_000}}}, group]] * 4:
                assert list(accounts.aggregate(stages)) == [{"_id": None, "money": 50_000}]
        finally:
            stop.set()
            writer.join()
    assert transfers


def test_cursor_does_not_end_in_silence_after_an_error(address: str, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(*arguments: object) -> None:
        raise Unavailable("the shard has no leader")

    monkeypatch.setattr(methods, "BATCH_DOCUMENTS", 2)
    with connect(address) as client:
        users = client.documents("interrupted").users
        users.insert_many([{"_id": number} for number in range(5)])
        found = users.find()
        assert [next(found), next(found)] == [{"_id": 0}, {"_id": 1}]
        with monkeypatch.context() as outage:
            outage.setattr(runners, "_answer", fail)
            with pytest.raises(Unavailable):
                next(found)
        with pytest.raises(Unavailable):
            found.to_list()


@pytest.mark.release
def test_inserts_after_a_restore_beside_a_writer_reach_the_restored_collection(address: str, tmp_path: Path) -> None:
    path, restored = str(tmp_path / "backup.zkv"), threading.Event()
    with connect(address) as client, connect(address) as other, ThreadPoolExecutor(1) as pool:
        users = client.documents("restored").users
        users.insert_many([{"_id": number, "saved": True} for number in range(5_000)])
        assert cli_main.run(["backup", path, "--address", address]) == 0

        def insert() -> None:
            while not restored.is_set():
                with suppress(ZkvError):
                    users.insert_one({})

        writing = pool.submit(insert)
        status = cli_main.run(["restore", path, "--replace", "--address", address])
        restored.set()
        writing.result()
        assert status == 0
        users.insert_one({"_id": "later"})
        for reader in (users, other.documents("restored").users):
            assert (reader.count_documents({"saved": True}), reader.find_one({"_id": "later"})) == (
                5_000,
                {"_id": "later"},
            )
