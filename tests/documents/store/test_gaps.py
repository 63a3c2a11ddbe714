"""What a transaction finds to be absent was absent at the moment of its other reads."""

from collections.abc import Callable
from itertools import count
from typing import Any

import pytest

from tests.documents.store.paused import Paused
from tests.documents.store.shop import USERS, Shop
from tests.documents.store.stepping import all_of
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.keys import DOCUMENT, kind_of
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.retryable_writes import RetryId
from zkv.documents.store.transactions.transaction import DocumentTransaction

BARBARA = {"_id": "barbara"}  # in the last of the 16 buckets
BY_EMAIL = [{"key": {"email": 1}, "unique": True}]
Read = Callable[[DocumentStore], Steps[Any]]


def with_unique_index() -> Shop:
    shop = Shop()
    shop.run(shop.client.create_collection(USERS, is_sharded=True))
    shop.run(shop.client.create_indexes(USERS, BY_EMAIL))
    set_email(shop, "barbara", "b")
    return shop


def with_default_collation() -> Shop:
    """An empty collection. It has a unique index of `_id`, and no counts yet."""
    shop = Shop()
    shop.run(shop.client.create_collection(USERS, {"collation": {"locale": "en", "strength": 2}}, is_sharded=True))
    shop.run(shop.client.count(USERS))
    return shop


def set_email(shop: Shop, user: object, email: str) -> None:
    shop.run(shop.client.update(USERS, [{"q": {"_id": user}, "u": {"$set": {"email": email}}, "upsert": True}]))


def number_of(spec: dict[str, Any]) -> Read:
    def read(store: DocumentStore) -> Steps[int]:
        return len((yield from all_of(store.find(USERS, filter=spec))))

    return read


def results_of(transaction: DocumentTransaction, operations: list[Read]) -> Steps[tuple[Any, ...]]:
    results = []
    for operation in operations:
        results.append((yield from transaction.within(operation(transaction.store))))
    yield from transaction.commit()
    return tuple(results)


def outcomes(make: Callable[[], Shop], operations: list[Read], write: Callable[[Shop], object]) -> set[object]:
    """What transactions without writes get, if another client writes before any one of their requests."""
    found: set[object] = set()
    for requests in count():
        shop = make()
        reader = Paused(shop, results_of(shop.client.begin_transaction(), operations)).advance(requests)
        is_last = reader.request is None
        write(shop)
        result = reader.finish()
        found.add(result.code if isinstance(result, DocumentError) else result)
        if is_last:
            break
    return found - {Code.WriteConflict}


def test_search_in_a_unique_index_agrees_with_the_document() -> None:
    operations = [number_of({"email": "a"}), number_of({**BARBARA, "email": {"$ne": "b"}})]
    assert outcomes(with_unique_index, operations, lambda shop: set_email(shop, "barbara", "a")) == {(0, 0), (1, 1)}


def test_search_for_an_id_in_the_default_collation_agrees_with_the_count() -> None:
    operations: list[Read] = [number_of({"_id": "BARBARA"}), lambda store: store.count(USERS)]
    assert outcomes(with_default_collation, operations, lambda shop: shop.insert(BARBARA)) == {(0, 0), (1, 1)}


@pytest.mark.slow
def test_scan_of_a_bucket_agrees_with_its_count() -> None:
    operations: list[Read] = [lambda store: store.count(USERS), number_of({})]
    assert outcomes(with_default_collation, operations, lambda shop: shop.insert(BARBARA)) == {(0, 0), (1, 1)}


def test_duplicate_in_a_unique_index_agrees_with_the_document() -> None:
    shop = with_unique_index()
    transaction = shop.client.begin_transaction()
    reply = shop.run(transaction.within(transaction.store.insert(USERS, [{"_id": 1, "email": "b"}])))
    assert reply["writeErrors"][0]["code"] == Code.DuplicateKey
    set_email(shop, "barbara", "a")
    assert Paused(shop, results_of(transaction, [number_of(BARBARA)])).finish().code == Code.WriteConflict


@pytest.mark.rule(88)
@pytest.mark.parametrize("gives_stamps", [True, False])
def test_gaps_in_several_replies_are_checked_at_one_moment(gives_stamps: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    """One of two documents exists at each moment. It is always the one that the next request does not ask for."""
    shop = Shop()
    shop.memory.gives_stamps = gives_stamps
    shop.insert({"_id": 1})
    (first,) = [key for key in shop.memory.keys if kind_of(key) == DOCUMENT]

    def evade(request: Any) -> None:
        shop.memory.before = lambda request: None
        mover = shop.client.begin_transaction()
        shop.run(mover.within(mover.store.delete(USERS, [{"q": {}, "limit": 0}])))
        shop.run(mover.within(mover.store.insert(USERS, [{"_id": 2 if first in request.items else 1}])))
        shop.run(mover.commit())
        shop.memory.before = evade

    monkeypatch.setattr(limits, "READ_ROWS", 2)
    shop.memory.before = evade
    operations = [number_of({"_id": 1}), number_of({"_id": 2})]
    assert Paused(shop, results_of(shop.client.begin_transaction(), operations)).finish().code == Code.WriteConflict


@pytest.mark.parametrize("gives_stamps", [True, False])
@pytest.mark.parametrize("requests", [1, 2, 3])
def test_absent_collection_that_comes_and_goes_is_a_conflict(requests: int, gives_stamps: bool) -> None:
    """The document is in one of two collections at each moment. The second one exists only while it has it."""
    shop, orders = Shop(), Namespace("shop", "orders")
    shop.memory.gives_stamps = gives_stamps
    shop.insert({"_id": 1})

    def move(*operations: Read) -> None:
        shop.run(results_of(shop.client.begin_transaction(), list(operations)))

    transaction = shop.client.begin_transaction()
    assert shop.run(transaction.within(transaction.store.count(orders))) == 0
    move(lambda store: store.delete(USERS, [{"q": {}, "limit": 1}]), lambda store: store.insert(orders, [{"_id": 1}]))
    reader = Paused(shop, results_of(transaction, [number_of({"_id": 1})]))
    reader.advance(requests)
    move(lambda store: store.drop_collection(orders), lambda store: store.insert(USERS, [{"_id": 1}]))
    assert reader.finish().code == Code.WriteConflict


@pytest.mark.parametrize("gives_stamps", [True, False])
@pytest.mark.parametrize("requests", [1, 2, 3])
def test_absent_view_that_comes_and_goes_is_a_conflict(requests: int, gives_stamps: bool) -> None:
    """At each moment, the collection has a document or the view exists."""
    shop, orders, recent = Shop(), Namespace("shop", "orders"), Namespace("shop", "recent")
    shop.memory.gives_stamps = gives_stamps
    shop.insert({"_id": 1})
    shop.run(shop.client.insert(orders, [{"_id": 1}]))
    transaction = shop.client.begin_transaction()
    assert shop.run(transaction.within(transaction.store.count(recent))) == 0
    shop.run(shop.client.create_collection(recent, {"viewOn": "orders"}))
    shop.run(shop.client.delete(USERS, [{"q": {}, "limit": 1}]))
    reader = Paused(shop, results_of(transaction, [number_of({"_id": 1})]))
    reader.advance(requests)
    shop.insert({"_id": 1})
    shop.run(shop.client.drop_collection(recent))
    assert reader.finish().code == Code.WriteConflict


def test_dropped_view_leaves_the_outcomes_of_former_collections() -> None:
    shop, retry = Shop(), RetryId(b"session", 1)
    shop.run(shop.client.insert(USERS, [{"_id": 1}], retry=retry))
    shop.run(shop.client.drop_collection(USERS))
    shop.run(shop.client.create_collection(USERS, {"viewOn": "orders"}))
    shop.run(shop.client.drop_collection(USERS))
    assert shop.run(shop.new_client().insert(USERS, [{"_id": 1}], retry=retry)) == {"n": 1}
    assert shop.run(shop.client.count(USERS)) == 0
