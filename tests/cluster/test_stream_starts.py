"""Change streams that begin at the time of a reply, for the user of an app and around a restore."""

import pymongo
import pytest

import zkv
from tests.cluster.users import PASSWORD, target
from zkv.cli.main import run
from zkv.core.access.rules import Right
from zkv.core.access.scram import make_verifier
from zkv.core.client.users import requests as users
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster


@pytest.fixture(scope="module")
def cluster():
    with Cluster(nodes=1, secure=True) as started, started.client(timeout_s=30) as admin:
        admin.ask(users.grant("ann", Right.WRITE, "documents.shop.*")).result()
        admin.ask(users.add_user("ann", make_verifier(PASSWORD, bytes(16)), ["ann"])).result()
        yield started


@pytest.fixture(scope="module")
def shop(cluster):
    with pymongo.MongoClient(cluster.mongo_uri, username="ann", password=PASSWORD) as mongo:
        yield mongo.shop


def first_id(watched, time):
    with pymongo.timeout(30), watched.watch(start_at_operation_time=time) as stream:
        return next(stream)["documentKey"]["_id"]


def test_single_gateway_repeats_none_of_its_writes_before_a_ping(cluster, shop):
    shop.orders.insert_one({"_id": "first"})
    shop.watch().close()
    shop.orders.insert_many([{"_id": 1}, {"_id": 2}])
    shop.orders.update_many({}, {"$set": {"paid": True}})
    reply = shop.command("ping")
    app = zkv.App("shop", target(cluster), timeout_s=30)
    with app.client:
        app.collection("orders").insert_one({"_id": "of the app"})
        for time in (reply["operationTime"], reply["$clusterTime"]["clusterTime"]):
            assert first_id(shop.orders, time) == first_id(shop, time) == "of the app"
        app.collection("orders").insert_one({"_id": "after the streams"})
    later = shop.command("ping")["operationTime"]
    shop.orders.insert_one({"_id": "last"})
    if later.time - reply["operationTime"].time < 4:  # the gateway cannot tell whether the app wrote before this ping
        assert first_id(shop.orders, later) == "after the streams"


@pytest.mark.parametrize("way", ["drop", "drop and insert", "rename", "replace"])
def test_single_gateway_knows_that_its_drop_was_before_a_ping(cluster, shop, way):
    watched, other = shop[way], shop[f"other of {way}"]
    shop.watch().close()
    app = zkv.App("shop", target(cluster), timeout_s=30)
    with app.client:
        app.collection(way).insert_one({"_id": "old"})
    if way == "replace":
        other.insert_one({"_id": "old"})
        other.rename(way, dropTarget=True)
    elif way == "rename":
        watched.rename(other.name)
    else:
        watched.drop()
    if way != "drop":
        watched.insert_one({"_id": "before"})
    reply = shop.command("ping")
    watched.insert_one({"_id": "after"})
    for time in (reply["operationTime"], reply["$clusterTime"]["clusterTime"]):
        assert first_id(watched, time) == "after"


def test_restore_refuses_earlier_times_and_continues_after_them(cluster, shop, tmp_path):
    options = [str(tmp_path / "backup"), "--table=documents", "--address", cluster.address, "--keys", str(cluster.keys)]
    shop.stock.insert_one({"_id": "saved"})
    assert run(["backup", *options]) == 0
    shop.stock.watch().close()
    lost = shop.command("insert", "stock", documents=[{"_id": "lost"}])["operationTime"]
    assert run(["restore", *options, "--replace"]) == 0
    shop.stock.watch().close()
    copy = shop.command("find", "stock")
    assert copy["cursor"]["firstBatch"] == [{"_id": "saved"}]
    assert shop.command("insert", "stock", documents=[{"_id": "new"}])["operationTime"] > lost
    assert first_id(shop.stock, copy["operationTime"]) == "new"
    with pytest.raises(pymongo.errors.OperationFailure, match="ChangeStreamHistoryLost"):
        first_id(shop.stock, lost)
