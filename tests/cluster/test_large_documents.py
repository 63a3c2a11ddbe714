"""Documents that are large values, on a real node and gateway."""

from collections.abc import Iterator
from itertools import count, islice
from typing import Any

import bson
import pymongo
import pytest

from tests.cluster.waits import wait_until
from zkv.client.transactions.blocking import Transaction
from zkv.documents.store.layout.limits import DOCUMENT_BYTES_MAX
from zkv.testing import Cluster

pytestmark = [pytest.mark.cluster, pytest.mark.release]

Database = pymongo.database.Database[dict[str, Any]]


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=1, gateways=1) as cluster:
        yield cluster


@pytest.fixture
def shop(cluster: Cluster) -> Iterator[Database]:
    with pymongo.MongoClient(cluster.mongo_uri) as mongo:
        yield mongo.shop
        mongo.drop_database("shop")


def photo(number: int, size: int = 1_100_000) -> dict[str, Any]:
    empty = {"_id": number, "n": 0, "data": b""}
    return empty | {"data": bytes([number]) * (size - len(bson.encode(empty)))}


def test_transactions_write_documents_of_16_mib(cluster: Cluster, shop: Database) -> None:
    first, second = photo(1, DOCUMENT_BYTES_MAX), photo(2, DOCUMENT_BYTES_MAX)
    with shop.client.start_session() as session, session.start_transaction():
        shop.photos.insert_one(first, session=session)
        shop.photos.update_one({"n": 0}, {"$inc": {"n": 1}}, session=session)
    with cluster.client(timeout_s=30) as client:

        def add(txn: Transaction) -> None:
            client.documents("shop").photos.within(txn).insert_one(second)
            txn.put("photos", b"2")

        client.transact(add)
        assert client.get("photos") == b"2"
    assert list(shop.photos.find()) == [first | {"n": 1}, second]


def test_capped_collections_outputs_indexes_and_snapshots(shop: Database) -> None:
    photos = [photo(number) for number in range(4)]
    with shop.create_collection("recent", capped=True, size=2_500_000).watch() as stream:
        shop.recent.insert_many(photos)
        inserts = (event["fullDocument"] for event in stream if event["operationType"] == "insert")
        assert list(islice(inserts, 4)) == photos
    shop.recent.aggregate([{"$out": "copied"}])
    shop.copied.create_index("n")
    with shop.client.start_session(snapshot=True) as session:
        assert shop.copied.count_documents({}, session=session) == 2
        shop.copied.delete_many({})
        assert list(shop.copied.find({"n": 0}, hint="n_1", session=session)) == photos[2:]


def test_a_full_table_refuses_a_large_document_and_returns_a_deleted_one(cluster: Cluster, shop: Database) -> None:
    numbers = count(10)

    def is_full() -> bool:
        try:
            shop.photos.insert_one({"_id": next(numbers)})
        except pymongo.errors.OperationFailure:
            return True
        return False

    shop.photos.insert_one(photo(1))
    with cluster.client() as client:
        client.set_quota("documents", 10)
        wait_until(is_full, "the table is full")
        with pytest.raises(pymongo.errors.OperationFailure, match="quota"):
            shop.photos.insert_one(photo(2))
        assert shop.photos.find_one_and_delete({"_id": 1}) == photo(1)
        client.set_quota("documents", 0)


@pytest.mark.parametrize("down", ["node3", "coordinator"])
def test_the_first_large_transaction_works_while_a_process_is_down(down: str) -> None:
    largest = photo(1, DOCUMENT_BYTES_MAX)
    with Cluster(nodes=3) as cluster, cluster.client(timeout_s=30) as client:
        photos = client.documents("shop").photos
        photos.insert_one({"_id": 0})
        cluster.kill(down)
        client.transact(lambda txn: photos.within(txn).insert_one(largest))
        assert photos.find_one({"_id": 1}) == largest
