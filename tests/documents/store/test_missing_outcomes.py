"""A repetition whose first outcome is out of reach has no second effect, and is not reported as failed."""

import pytest

from tests.documents.store.paused import Paused
from tests.documents.store.retryable_writes import ORDERS, RETRY, WRITES, new_shop, pay, user
from tests.documents.store.shop import USERS, Shop
from zkv.documents.errors import Code
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.retention_times import SESSION_TTL_MS
from zkv.documents.store.layout.retryable_writes import RetryId
from zkv.documents.store.transactions.transaction import commit_again

pytestmark = pytest.mark.rule(42)


def drop(shop: Shop, other: DocumentStore) -> None:
    shop.run(other.drop_collection(USERS))
    shop.run(other.insert(USERS, [user(1)]))


def drop_in_transaction(shop: Shop, other: DocumentStore) -> None:
    transaction = other.begin_transaction()
    shop.run(transaction.within(transaction.store.drop_collection(USERS)))
    shop.run(transaction.commit())
    shop.run(other.insert(USERS, [user(1)]))


def rename_away(shop: Shop, other: DocumentStore) -> None:
    shop.run(other.rename_collection(USERS, ORDERS, drop_target=True))
    shop.run(other.insert(USERS, [user(1)]))


def replace(shop: Shop, other: DocumentStore) -> None:
    shop.run(other.insert(ORDERS, [user(1)]))
    shop.run(other.rename_collection(ORDERS, USERS, drop_target=True))


@pytest.mark.parametrize("change", [drop, drop_in_transaction, rename_away, replace])
@pytest.mark.parametrize("is_sharded", [False, True])
def test_repetition_after_more_drops_than_a_name_remembers(change, is_sharded: bool, monkeypatch) -> None:
    monkeypatch.setattr(limits, "FORMER_COLLECTIONS_MAX", 2)
    monkeypatch.setattr(limits, "SESSION_OUTCOMES", 1)
    shop = new_shop(is_sharded=is_sharded)
    retries = [RETRY._replace(owner="ada"), RETRY._replace(owner="bob", number=2), RetryId(b"id/with/slashes/0", 9)]
    statements = [pay({"_id": 1}, 1), *({**pay({"_id": number}, -1), "upsert": True} for number in (7, 8, 9))]
    for retry in retries:
        shop.run(shop.client.update(USERS, statements, retry=retry))
    for _ in range(3):
        change(shop, shop.new_client())
    for retry in retries:
        repeated = Paused(shop, shop.new_client().update(USERS, statements, retry=retry)).finish()
        assert (repeated.code, repeated.effect) == (Code.TransactionTooOld, "unknown")
    assert shop.find() == [user(1)]
    for retry in retries:
        following = retry._replace(number=retry.number + 1)
        assert shop.run(shop.new_client().update(USERS, statements[:1], retry=following))["nModified"] == 1


@pytest.mark.parametrize("name", ["insert", "update by id", "ordered bulk", "delete", "findAndModify"])
def test_repetition_that_meets_a_view_does_not_deny_its_effect(name: str) -> None:
    shop = new_shop()
    shop.run(WRITES[name](shop.client))
    shop.run(shop.client.rename_collection(USERS, ORDERS))
    shop.run(shop.client.create_collection(USERS, {"viewOn": ORDERS.collection, "pipeline": []}))
    repeated = Paused(shop, WRITES[name](shop.new_client())).finish()
    assert (repeated.code, repeated.effect) == (Code.IncompleteTransactionHistory, "unknown")
    following = shop.insert(user(8), retry=RETRY._replace(number=RETRY.number + 1))
    assert following["writeErrors"][0]["code"] == Code.CommandNotSupportedOnView


@pytest.mark.parametrize("owner", ["", "ada"])
def test_outcome_of_a_commit_outlasts_its_collections_and_its_session(owner: str) -> None:
    shop, retry = new_shop(), RETRY._replace(owner=owner)
    transaction = shop.client.begin_transaction(retry)
    shop.run(transaction.within(transaction.store.insert(USERS, [user(7)])))
    shop.run(transaction.commit(retry))
    shop.run(shop.client.drop_database(USERS.database))
    shop.run(shop.client.collect_garbage())
    for key, ttl_ms in shop.memory.ttls.items():
        if ttl_ms <= SESSION_TTL_MS:
            shop.memory.store(key, None)
    assert shop.run(commit_again(retry))
