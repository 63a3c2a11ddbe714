"""An insert in `transact` reads nothing, and no caller gets an outcome that rests on a wrong assumption."""

from contextlib import suppress
from typing import Any

import pytest

import zkv
from tests.core.apps.queue_site import Site
from tests.documents.store.application import ROWS, Application
from zkv.client.documents import blocking as documents
from zkv.core.client import admin
from zkv.core.client.request import CommitRequest
from zkv.documents.store.layout.collection import Namespace


def application(site: Site) -> Application:
    app = Application(site)
    with suppress(zkv.TableExists):
        app.ask(admin.create_table(ROWS, 1, partitioner="range")).result()
    app.shop.orders.create_index("code", unique=True, sparse=True)
    app.transact(lambda txn: app.order(txn, _id=1, code=1, name="first"))
    app.requests.clear()
    return app


@pytest.fixture(scope="module")
def site() -> Site:
    return Site()


@pytest.fixture
def app(site: Site) -> Application:
    return application(site)


def of_other_client(app: Application) -> zkv.Collection:
    return zkv.Database(documents.Scope(app.ask, documents.new_store), app.name).orders


def test_order_sends_only_its_commit(app: Application) -> None:
    app.transact(lambda txn: [app.order(txn, code=code) for code in (2, 3)])
    assert [type(request) for request in app.requests] == [CommitRequest]
    assert app.counts() == (3, 3, 3)


ENDINGS = {
    "commit": lambda txn, orders: None,
    "own commit": lambda txn, orders: txn.commit(),
    "cancel": lambda txn, orders: txn.cancel(),
    "exception": lambda txn, orders: 1 / 0,
    "condition": lambda txn, orders: txn.check("absent", table=ROWS),
    "absent table": lambda txn, orders: txn.put("key", "", table="absent"),
    "read": lambda txn, orders: pytest.fail(str(orders.find_one({"_id": 1}))),
    "scan": lambda txn, orders: pytest.fail(str(orders.find().to_list())),
    "delete": lambda txn, orders: orders.delete_many({"name": "second"}),
}


@pytest.mark.rule(26)
@pytest.mark.parametrize("ending", ENDINGS)
@pytest.mark.parametrize("field", ["_id", "code"])
def test_duplicate_is_raised_at_its_insert(app: Application, field: str, ending: str) -> None:
    def change(txn: zkv.Transaction) -> Any:
        orders = app.shop.orders.within(txn)
        try:
            orders.insert_one({field: 1, "name": "second"})
        except zkv.DocumentError as error:
            return error.code
        return ENDINGS[ending](txn, orders)

    assert app.transact(change, timeout_s=1e-6) == 11000  # even if no time is left for a repetition
    assert app.shop.orders.distinct("name") == ["first"]


def test_frequent_duplicates_need_one_attempt(app: Application) -> None:
    attempts = []
    for _ in range(3):
        with pytest.raises(zkv.DocumentError, match="E11000"):
            app.transact(lambda txn: (attempts.append(txn), app.order(txn, code=1)))
    assert len(attempts) == 4


def test_new_index_of_another_client_counts(app: Application) -> None:
    of_other_client(app).create_index("name", unique=True)
    with pytest.raises(zkv.DocumentError, match="E11000"):
        app.transact(lambda txn: app.order(txn, name="first"))


def test_dropped_index_refuses_nothing(app: Application) -> None:
    of_other_client(app).drop_index("code_1")
    app.transact(lambda txn: [app.order(txn, code=2) for _ in range(2)])
    assert app.counts() == (3, 3, 3)


def test_dropped_collection_is_created_again(app: Application) -> None:
    of_other_client(app).drop()
    app.transact(app.order)
    assert of_other_client(app).count_documents({}) == 1


@pytest.mark.slow
@pytest.mark.parametrize("reads", [False, True])
def test_dropped_table_is_created_again(reads: bool) -> None:
    app = application(Site())
    app.ask(admin.drop_table("documents")).result()
    app.transact(lambda txn: (app.order(txn), reads and app.shop.orders.within(txn).find_one()))
    assert app.counts() == (1, 2, 2)


def test_collection_that_is_no_longer_capped_takes_inserts(app: Application) -> None:
    of_other_client(app).drop()
    creation = documents.new_store().create_collection(Namespace(app.name, "orders"), {"capped": True, "size": 4_096})
    documents.run(app.ask, creation)
    app.shop.orders.insert_one({})
    with pytest.raises(zkv.DocumentError, match="capped"):
        app.transact(app.order)
    of_other_client(app).drop()
    app.transact(app.order)
    assert of_other_client(app).count_documents({}) == 1
