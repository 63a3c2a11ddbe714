"""On real processes, a transaction sees one moment, also through a unique index of a sharded collection."""

from collections.abc import Iterator
from itertools import count
from typing import Any

import pymongo
import pytest

from zkv.client.documents.blocking import new_store, run
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.requests import Steps
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster

USERS = Namespace("shop", "users")
BARBARA = {"_id": "barbara"}  # in the last of the 16 buckets


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=1, gateways=1) as started:
        yield started


def is_found(store: DocumentStore, spec: dict[str, Any]) -> Steps[bool]:
    cursor = yield from store.find(USERS, filter=spec, limit=1)
    return bool((yield from cursor.next_batch(1)))


def test_search_in_a_unique_index_agrees_with_the_document(cluster: Cluster) -> None:
    """A driver gives the document its email before the first request of a transaction, before the second, and so on."""
    with pymongo.MongoClient[dict[str, Any]](cluster.mongo_uri) as driver, cluster.client() as client:
        driver.admin.command("shardCollection", str(USERS), key={"_id": "hashed"})
        users, store = driver.shop.users, new_store()
        users.create_index("email", unique=True)
        users.insert_one(BARBARA)
        run(client.ask, store.count(USERS))

        def answers(write_before: int) -> tuple[bool, ...] | int:
            users.update_one(BARBARA, {"$set": {"email": "b"}})
            transaction, requests = store.begin_transaction(), count()

            def ask(request: Any, **options: Any) -> Any:
                if next(requests) == write_before:
                    users.update_one(BARBARA, {"$set": {"email": "a"}})
                return client.ask(request, **options)

            specs = [{"email": "a"}, {**BARBARA, "email": {"$ne": "b"}}]
            try:
                found = tuple(run(ask, transaction.within(is_found(transaction.store, spec))) for spec in specs)
                run(ask, transaction.commit())
            except DocumentError as error:
                return error.code
            return found

        outcomes = [answers(0)]
        while outcomes[-1] != (False, False):  # until the write comes too late
            outcomes.append(answers(len(outcomes)))
    assert set(outcomes) == {(True, True), Code.WriteConflict, (False, False)}


def test_many_absent_documents_are_checked_beside_a_writer(cluster: Cluster) -> None:
    """Their check needs several batches, and because of the writer a transaction in parts."""
    with cluster.client() as client:
        numbers, store = client.documents("shop").numbers, new_store()
        numbers.insert_one({"_id": -1})
        transaction = store.begin_transaction()

        def ask(request: Any, **options: Any) -> Any:
            numbers.update_one({"_id": -1}, {"$inc": {"writes": 1}})
            return client.ask(request, **options)

        absent = {"_id": {"$in": list(range(1_200))}}
        assert (
            run(ask, transaction.within(transaction.store.distinct(Namespace("shop", "numbers"), "_id", absent))) == []
        )
