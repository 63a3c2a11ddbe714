"""Typed collections of apps in a real cluster: beside pymongo, in transactions, and with asyncio."""

import asyncio
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from uuid import UUID

import pymongo
import pytest
from bson import CodecOptions
from pydantic import Field, create_model

import zkv
from tests.client.models.memory_database import migrate
from tests.client.models.orders import DOCUMENT, ORDERS, VALUES
from zkv.cli.cluster.status import load_whole_state
from zkv.documents.store.layout.collection import Namespace
from zkv.monitoring.problems import warnings
from zkv.testing.cluster import Cluster

pytestmark = pytest.mark.cluster
UNIQUE = [zkv.Index("email", unique=True)]


@dataclass
class User:
    id: int
    email: str
    credit: int = 0

    def __post_init__(self) -> None:
        if self.credit < 0:
            raise ValueError("no debts")


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=1) as cluster:
        yield cluster


@pytest.fixture
def app(cluster: Cluster) -> Iterator[zkv.App]:
    app = zkv.App("shop", cluster.address, timeout_s=60)
    with closing(app.client):
        yield app


@pytest.mark.parametrize("exists", [False, True])
def test_index_holds_for_a_first_write_in_a_transaction(cluster: Cluster, app: zkv.App, exists: bool) -> None:
    users, attempts = app.collection(f"users{exists}", User, indexes=UNIQUE), []
    assert not app.client._connections
    if exists:
        users.raw.insert_one({"_id": 0, "email": "earlier"})

    def add(txn: zkv.Transaction) -> None:
        attempts.append(txn)
        assert users.within(txn).find_one({"id": 1}) is None
        users.within(txn).insert_one(User(1, "a"))

    def add_twice(txn: zkv.Transaction) -> None:
        users.within(txn).insert_many([User(2, "b"), User(3, "b")])

    app.transact(add)
    assert len(attempts) == 1
    assert users.raw.index_information()["email_1"]["unique"]
    with zkv.connect(cluster.address, timeout_s=60) as other:
        other.documents("shop").drop_collection(users.name)
    with pytest.raises(zkv.DocumentError, match="E11000"):
        app.transact(add_twice)
    assert users.count_documents({}) == 0


@pytest.mark.parametrize("model", ORDERS)
def test_zkv_and_pymongo_find_a_model_by_each_field(cluster: Cluster, app: zkv.App, model: Any) -> None:
    orders, order = app.collection(model.__name__, model), model(**VALUES)
    orders.insert_one(order)
    assert [orders.find_one({name: value}) for name, value in VALUES.items()] == [order] * len(VALUES)
    with pymongo.MongoClient(cluster.mongo_uri) as mongo:
        found = [mongo.shop[orders.name].find_one({name: value}) for name, value in DOCUMENT.items()]
    assert found == [DOCUMENT] * len(DOCUMENT)
    with pytest.raises(zkv.InvalidRequest, match="codec_options"):
        app.collection("orders", model, codec_options=CodecOptions())


def test_a_pipeline_sees_defaults_and_the_writes_of_its_transaction(app: zkv.App) -> None:
    users, async_users = app.collection("summed", User), app.aio.collection("summed", User)
    users.raw.insert_one({"_id": 1, "email": "a"})
    pipeline = [{"$match": {"credit": {"$gte": 0}}}, {"$sort": {"id": -1}}, {"$limit": 2}]

    def add(txn: zkv.Transaction) -> list[User]:
        users.within(txn).insert_one(User(2, "b", 5))
        return users.within(txn).aggregate(pipeline, into=User).to_list()

    async def add_async(txn: zkv.AsyncTransaction) -> list[User]:
        await async_users.within(txn).insert_one(User(3, "c", 7))
        return await async_users.within(txn).aggregate(pipeline, into=User).to_list()

    async def main() -> None:
        async with app.aio.client:
            assert await app.aio.transact(add_async) == [User(3, "c", 7), User(2, "b", 5)]
            cursor = await async_users.aggregate([{"$group": {"_id": None, "least": {"$min": "$credit"}}}])
            assert [one async for one in cursor] == [{"_id": None, "least": 0}]

    assert app.transact(add) == [User(2, "b", 5), User(1, "a", 0)]
    asyncio.run(main())


def test_concurrent_tasks_keep_the_index_and_the_rules_of_the_model(app: zkv.App) -> None:
    users = app.aio.collection("concurrent", User, indexes=UNIQUE)

    async def add(id: int) -> None:
        await app.aio.transact(lambda txn: users.within(txn).insert_one(User(id, "a", 3)))

    async def codes(calls: Any) -> list[int]:
        results = await asyncio.gather(*calls, return_exceptions=True)
        return [one.code for one in results if isinstance(one, Exception)]

    async def main() -> None:
        async with app.aio.client:
            assert await codes(map(add, range(4))) == [11000] * 3
            (user,) = await users.find().to_list()
            assert (
                await codes(users.update_one({"id": user.id}, {"$inc": {"credit": -1}}) for _ in range(5)) == [121] * 2
            )
            same = app.aio.client.documents("shop").collection("concurrent", User)
            assert await same.find_one() == User(user.id, "a", 0)

    asyncio.run(main())


def test_concurrent_tasks_of_two_releases_lose_nothing(app: zkv.App) -> None:
    @dataclass
    class NewUser(User):
        visits: int = 10

    old, new = app.aio.collection("releases", User), app.aio.collection("releases", NewUser, indexes=["visits"])

    async def save(txn: zkv.AsyncTransaction) -> None:
        user = await old.within(txn).find_one({"id": 1})
        user.credit += 1
        await old.within(txn).replace_one({"id": 1}, user)

    def visit(txn: zkv.AsyncTransaction | None = None) -> Any:
        return (new.within(txn) if txn else new).update_one({"visits": {"$gte": 10}}, {"$inc": {"visits": 1}})

    async def main() -> None:
        async with app.aio.client:
            await new.ensure_indexes()
            await old.insert_one(User(1, "a"))
            assert await app.aio.transact(lambda txn: new.within(txn).count_documents({"visits": 10})) == 1
            await asyncio.gather(*map(app.aio.transact, [save, visit] * 3), visit(), visit())
            assert await new.find({"visits": 15}).to_list() == [NewUser(1, "a", 3, 15)]

    asyncio.run(main())


def test_transactions_get_a_guard_index_without_a_conflict(app: zkv.App) -> None:
    users = app.collection("guarded", User, indexes=[zkv.Index("credit", sparse=True)])
    users.raw.insert_many([{"_id": 1, "email": "a", "credit": 99}, {"_id": 2, "email": "b"}])
    users.ensure_indexes()
    filter, indexes = {"credit": User(2, "b").credit}, []

    def rename(txn: zkv.Transaction) -> None:
        indexes.append(None)
        assert users.within(txn).count_documents(filter) == 1
        assert users.within(txn).update_one(filter, {"$set": {"email": f"b{len(indexes)}"}}).modified_count == 1
        indexes[-1] = len(users._scope.client_store().cached(users._declared.namespace).indexes)

    app.transact(rename)
    app.transact(rename)
    assert indexes == [1, 2]


def test_handle_that_ends_with_its_transaction_passes_on_a_missing_guard_index(cluster: Cluster) -> None:
    model: Any = create_model("File", id=Path)
    with cluster.client(timeout_s=60) as client:
        database = client.documents("drive")
        database.files.insert_one({"_id": "a"})
        for _ in range(2):
            assert database.transact(lambda one: one.collection("files", model).find_one({"id": Path("b")})) is None
        assert len(database._scope.client_store().cached(Namespace("drive", "files")).indexes) == 1


def test_a_transaction_repairs_duplicates(app: zkv.App) -> None:
    users = app.collection("repaired", User, indexes=UNIQUE)
    users.raw.insert_many([{"_id": 1, "email": "a"}, {"_id": 2, "email": "a"}])
    app.transact(lambda txn: users.within(txn).update_one({"id": 2}, {"$set": {"email": "b"}}))
    users.ensure_indexes()
    assert users.distinct("email") == ["a", "b"]


def test_a_ttl_index_without_a_gateway_is_a_problem() -> None:
    with Cluster(nodes=1) as cluster:  # another test starts a gateway for the shared cluster
        app = zkv.App("shop", cluster.address, timeout_s=60)
        with closing(app.client):
            app.collection("expiring", User, indexes=[zkv.Index("email", expireAfterSeconds=5)]).ensure_indexes()
            assert "TTL indexes of collection shop.expiring;" in str(warnings(load_whole_state(app.client)))


@dataclass
class Contact:
    id: int
    phone: str | None = None


@pytest.mark.slow
@pytest.mark.parametrize("stored", [4, 150])
@pytest.mark.parametrize("updates", [False, True])
def test_transactions_store_the_second_none(app: zkv.App, stored: int, updates: bool) -> None:
    contacts = app.aio.collection(f"contacts{stored}{updates}", Contact, indexes=[zkv.Index("phone", unique=True)])

    async def write(id: int) -> None:
        if updates:
            await app.aio.transact(lambda txn: contacts.within(txn).replace_one({"id": id}, Contact(id)))
        else:
            await app.aio.transact(lambda txn: contacts.within(txn).insert_one(Contact(stored + id)))

    async def main() -> None:
        async with app.aio.client:
            await contacts.insert_many([Contact(id, str(id)) for id in range(stored)])
            await asyncio.gather(*map(write, range(4)))
            assert await contacts.count_documents({"phone": None}) == 4

    asyncio.run(main())


@pytest.mark.slow
def test_a_migration_stores_the_second_none(cluster: Cluster) -> None:
    app = zkv.App("phones", cluster.address, timeout_s=60)
    with closing(app.client):
        contacts = app.collection("contacts", Contact, indexes=[zkv.Index("phone", unique=True)])
        contacts.insert_many([Contact(id, str(id)) for id in range(4)])
        contacts.migration({"phone": {"$gt": "0"}})(lambda contact: contact.update(phone=None))
        assert not app.migrate(check=True).problems
        assert not app.migrate().problems
        assert contacts.count_documents({"phone": None}) == 3


@pytest.mark.parametrize("writes_text_itself", [False, True])
def test_transaction_meets_an_id_in_text(app: zkv.App, writes_text_itself: bool) -> None:
    model = create_model("Agent", id=int)
    agents = app.collection(f"agents{writes_text_itself}", model)
    agents.insert_one(model(id=1))
    if not writes_text_itself:
        agents.raw.insert_one({"_id": "007"})

    def add(txn: zkv.Transaction) -> None:
        if writes_text_itself:
            agents.within(txn).raw.insert_one({"_id": "007"})
        agents.within(txn).insert_one(model(id=7))

    with pytest.raises(zkv.DocumentError, match="E11000"):
        app.transact(add)
    app.transact(lambda txn: agents.within(txn).insert_one(model(id=8)))
    assert agents.raw.distinct("_id", {"_id": {"$gt": 0}}) == [1, 8]


def test_check_lists_the_duplicates_that_an_old_model_has_written(app: zkv.App) -> None:
    model = create_model("Spy", id=int, key=int)
    spies = app.collection("spies", model, indexes=[zkv.Index("key", unique=True)])
    spies.insert_one(model(id=7, key=1))
    spies.raw.insert_many([{"_id": "007", "key": 2}, {"_id": "008", "key": "01"}])
    with pytest.raises(zkv.DocumentError):
        spies.insert_one(model(id=8, key=3))
    problems = app.migrate(check=True, old_release_stopped=True).problems
    assert [(one.kind, one.count) for one in problems] == [("duplicates", 2)] * 2


@pytest.mark.slow
@pytest.mark.parametrize("is_sharded", [False, True])
def test_two_releases_store_each_id_once(cluster: Cluster, app: zkv.App, is_sharded: bool) -> None:
    raw = app.client.documents("shop").create_collection(f"twins{is_sharded}", sharded=is_sharded)
    migrate(app.collection(raw.name, create_model("New", id=UUID)))

    def insert_all(kind: Any) -> None:
        model = create_model("Thing", id=kind)
        with closing(zkv.App("shop", cluster.address, timeout_s=60).client) as client:
            things = client.documents("shop").collection(raw.name, model)
            for number in range(30):
                with suppress(zkv.DocumentError):
                    things.insert_one(model(id=UUID(int=number).urn))

    with ThreadPoolExecutor() as pool:
        list(pool.map(insert_all, [UUID, str]))
    assert sorted(one.id.int for one in app.collection(raw.name, create_model("New", id=UUID)).find()) == [*range(30)]


@pytest.mark.parametrize("is_sharded", [False, True])
def test_inserts_beside_a_text_id_fail_no_transaction(app: zkv.App, is_sharded: bool) -> None:
    raw = app.client.documents("shop").create_collection(f"first{is_sharded}", sharded=is_sharded)
    model = create_model("Thing", id=int, note=(str, Field("", alias="remark")))
    things = app.collection(raw.name, model)
    for id in (-1, 0):  # the first one records the type of the id
        with app.client.transaction() as txn:
            things.within(txn).insert_one(model(id=id))
    raw.insert_one({"_id": "07"})
    with app.client.transaction() as txn:
        things.within(txn).insert_one(model(id=1))
        with zkv.outside_transaction():
            things.insert_one(model(id=2))
    with pytest.raises(zkv.DocumentError, match="E11000"), app.client.transaction() as txn:
        things.within(txn).insert_one(model(id=7))
    with app.client.transaction() as txn:
        raw.within(txn).delete_one({"_id": "07"})
        things.within(txn).insert_one(model(id=7))
    assert set(raw.distinct("_id")) == {-1, 0, 1, 2, 7}


def test_old_model_writes_until_a_migration_is_told_that_it_has_stopped(cluster: Cluster, app: zkv.App) -> None:
    model, text = create_model("Old", email=str), str(UUID(int=1))
    old, newer = app.collection("migrated", model, indexes=UNIQUE), zkv.App("shop", cluster.address, timeout_s=60)
    old.insert_one(model(email=text))
    with closing(newer.client):
        new = newer.collection("migrated", create_model("New", email=UUID), indexes=UNIQUE)
        with pytest.raises(zkv.NotPossible, match="--old-release-stopped"):
            newer.migrate()
        old.insert_one(model(email=str(UUID(int=2))))
        newer.migrate(old_release_stopped=True)
        assert new.raw.count_documents({"email": text}) == 0
    with pytest.raises(zkv.DocumentError, match="reads the unique field email as UUID"):
        old.insert_one(model(email=text))
