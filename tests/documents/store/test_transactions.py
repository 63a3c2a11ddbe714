"""Transactions of several operations: all of their writes take effect together, or none does."""

import random
from contextlib import suppress
from typing import Any

import bson
import pytest

from tests.documents.store.bank import ORDERS, bank, found, move
from tests.documents.store.shop import USERS, Shop
from zkv.core.client.request import READ, KeyRequest
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.layout.retryable_writes import RetryId
from zkv.documents.store.transactions.transaction import DocumentTransaction, commit_again


@pytest.mark.parametrize("is_sharded", [False, True])
def test_writes_are_visible_after_the_commit(is_sharded: bool) -> None:
    shop = bank(is_sharded=is_sharded)
    transaction = shop.client.begin_transaction()
    move(shop, transaction, 0, 1, 5)
    inserted = transaction.store.insert(USERS, [{"_id": 9, "money": 0}])
    assert shop.run(transaction.within(inserted)) == {"n": 1}
    shop.run(transaction.within(transaction.store.delete(USERS, [{"q": {"_id": 3}, "limit": 1}])))
    shop.run(transaction.within(transaction.store.insert(ORDERS, [{"_id": 1}])))
    assert [user["_id"] for user in found(shop, transaction, sort={"money": -1, "_id": 1})] == [1, 2, 0, 9]
    assert shop.run(transaction.within(transaction.store.count(USERS))) == 4
    assert [user["money"] for user in shop.find()] == [10] * 4
    shop.run(transaction.commit())
    assert {user["_id"]: user["money"] for user in shop.find()} == {0: 5, 1: 15, 2: 10, 9: 0}
    assert shop.run(shop.client.count(USERS)) == 4
    assert shop.run(shop.client.count(ORDERS)) == 1
    assert [user["_id"] for user in shop.find({"money": {"$gt": 5}}, sort={"money": 1})] == [2, 1]


def test_conflict_leaves_nothing() -> None:
    shop = bank()
    first, second = shop.client.begin_transaction(), shop.client.begin_transaction()
    move(shop, first, 0, 1, 5)
    move(shop, second, 1, 2, 5)
    shop.run(first.commit())
    with pytest.raises(DocumentError) as refused:
        shop.run(second.commit())
    assert refused.value.code == Code.WriteConflict
    assert [user["money"] for user in shop.find()] == [5, 15, 10, 10]


def test_new_document_that_a_query_would_have_found_is_a_conflict() -> None:
    shop = bank()
    transaction = shop.client.begin_transaction()
    assert len(found(shop, transaction, filter={"money": 10})) == 4
    shop.run(transaction.within(transaction.store.insert(ORDERS, [{"users": 4}])))
    shop.insert({"_id": 5, "money": 10})
    with pytest.raises(DocumentError):
        shop.run(transaction.commit())


def test_duplicate_is_reported_within_the_transaction() -> None:
    shop = bank()
    transaction = shop.client.begin_transaction()
    answer = shop.run(transaction.within(transaction.store.insert(USERS, [{"_id": 1}])))
    assert answer["writeErrors"][0]["code"] == Code.DuplicateKey


def test_repeated_commit_finds_the_outcome() -> None:
    shop = bank()
    transaction = shop.client.begin_transaction()
    move(shop, transaction, 0, 1, 5)
    retry = RetryId(b"session", 3)
    shop.run(transaction.commit(retry))
    assert shop.run(commit_again(retry))
    late = shop.client.begin_transaction()
    move(shop, late, 0, 1, 5)
    assert not shop.run(commit_again(RetryId(b"session", 4)))
    with pytest.raises(DocumentError):
        shop.run(late.commit(RetryId(b"session", 4)))
    assert [user["money"] for user in shop.find()] == [5, 15, 10, 10]


def test_concurrent_transactions_keep_the_sum() -> None:
    source = random.Random(1)
    shop = bank()
    open_ones: list[DocumentTransaction] = []
    committed = 0
    for _ in range(150):
        transaction = shop.client.begin_transaction()
        move(shop, transaction, *source.sample(range(4), 2), source.randrange(5))
        open_ones.append(transaction)
        if len(open_ones) == 3:
            with suppress(DocumentError):
                shop.run(open_ones.pop(source.randrange(3)).commit())
                committed += 1
    users = shop.find()
    assert committed > 10
    assert sum(user["money"] for user in users) == 40
    assert len([key for key in shop.memory.keys if b"/i" in key]) == 4


def test_transaction_that_is_too_large_is_refused_before_the_commit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("zkv.limits.TRANSACTION_BYTES_MAX", 4_000_000)
    shop = bank()
    transaction = shop.client.begin_transaction()
    large = [bson.encode({"_id": number, "text": "x" * 900_000}) for number in range(10, 15)]
    with pytest.raises(DocumentError, match="the maximum is 4000000") as raised:
        shop.run(transaction.within(transaction.store.insert(USERS, large)))
    assert (raised.value.code, raised.value.effect) == (Code.TransactionTooLarge, "none")
    with pytest.raises(DocumentError, match="the maximum is 4000000"):  # it has some of the documents
        shop.run(transaction.commit())
    assert len(shop.find()) == 4


def test_write_above_the_size_of_a_transaction_leaves_nothing_in_it(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("zkv.limits.TRANSACTION_BYTES_MAX", 4_000_000)
    shop = Shop()
    shop.insert({"_id": -1})
    transaction = shop.client.begin_transaction()

    def insert(identity: int) -> Any:
        return shop.run(transaction.within(transaction.store.insert(USERS, [{"_id": identity, "x": "x" * 900_000}])))

    assert [insert(identity) for identity in range(4)] == [{"n": 1}] * 4
    with pytest.raises(DocumentError, match="the maximum is 4000000"):
        insert(4)
    shop.run(transaction.commit())
    assert shop.run(shop.client.count(USERS)) == 5


def test_long_transaction_checks_its_reads_only_after_a_newer_document() -> None:
    shop, keys = Shop(), []
    shop.insert(*({"_id": number} for number in range(100)))
    transaction = shop.client.begin_transaction()
    shop.memory.before = lambda one: keys.extend(one.items if isinstance(one, KeyRequest) and one.kind == READ else ())

    def change(*identities: int) -> list[dict[str, Any]]:
        return [{"q": {"_id": identity}, "u": {"$inc": {"n": 1}}} for identity in identities]

    for number in range(90):
        shop.run(transaction.within(transaction.store.update(USERS, change(number))))
        shop.run(shop.client.update(USERS, change(99)))
    assert len(keys) < 5 * 90
    shop.run(shop.client.update(USERS, change(0, 95)))
    with pytest.raises(DocumentError, match="WriteConflict"):
        shop.run(transaction.within(transaction.store.update(USERS, change(95))))
