"""A repeated write has one effect and gets the first answer, also if another collection has got the name meanwhile."""

from collections.abc import Callable
from itertools import count
from typing import Any

import pytest

from tests.documents.store.paused import Paused
from tests.documents.store.retryable_writes import ORDERS, RETRY, WRITES, insert, new_shop, pay, reply, update, user
from tests.documents.store.shop import USERS, Shop
from tests.documents.store.stepping import all_of
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.keys import CATALOGUE_FORMER
from zkv.documents.store.layout.retryable_writes import RetryId


def drop(shop: Shop, other: DocumentStore) -> None:
    shop.run(other.drop_collection(USERS))


def rename(shop: Shop, other: DocumentStore) -> None:
    shop.run(other.rename_collection(USERS, ORDERS))


def copy(shop: Shop, other: DocumentStore) -> None:
    shop.run(all_of(other.aggregate(USERS, [{"$out": USERS.collection}])))


def drop_and_fill(shop: Shop, other: DocumentStore) -> None:
    for is_sharded in (False, True):
        shop.run(other.drop_database(USERS.database))
        shop.run(other.create_collection(USERS, is_sharded=is_sharded))
    shop.run(other.insert(USERS, [user(number) for number in range(4)]))


def drop_in_transaction(shop: Shop, other: DocumentStore) -> None:
    transaction = other.begin_transaction()
    shop.run(transaction.within(transaction.store.drop_collection(USERS)))
    shop.run(transaction.commit())


@pytest.mark.parametrize("change", [drop, rename, copy, drop_and_fill, drop_in_transaction])
@pytest.mark.parametrize("is_sharded", [False, pytest.param(True, marks=pytest.mark.release)])
def test_repetition_gets_the_answer_from_a_former_collection(
    change: Callable[[Shop, DocumentStore], None], is_sharded: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "ROW_BYTES", 500)
    monkeypatch.setattr(limits, "SESSION_OUTCOMES", 1)
    for name, write in WRITES.items():
        if change is drop_in_transaction and name != "insert":
            continue
        shop = new_shop(is_sharded=is_sharded)
        first = Paused(shop, write(shop.client)).finish()
        change(shop, shop.new_client())
        shop.run(shop.new_client().collect_garbage())
        before = shop.find()
        for client in (shop.new_client(), shop.client):
            assert reply(Paused(shop, write(client)).finish()) == reply(first), name
        assert shop.find() == before, name


@pytest.mark.parametrize("name", ["update by id", "update by a query", "insert without ids", "ordered bulk"])
def test_attempts_around_a_replacement_have_one_effect(name: str) -> None:
    write, alone = WRITES[name], new_shop()
    expected = alone.run(write(alone.client))
    for done in count():
        shop = new_shop()
        first = Paused(shop, write(shop.client)).advance(done)
        has_ended = first.request is None
        copy(shop, shop.new_client())
        assert shop.run(write(shop.new_client())) == first.finish() == expected
        assert sorted(one["money"] for one in shop.find()) == sorted(one["money"] for one in alone.find())
        if has_ended:
            break


@pytest.mark.parametrize("name", ["update by id", "update by a query", "ordered bulk", "delete", "findAndModify"])
def test_no_match_without_a_collection_is_final(name: str) -> None:
    write, users = WRITES[name], [user(number) for number in range(4)]
    for done in count():
        shop = Shop()
        first = Paused(shop, write(shop.new_client())).advance(done)
        has_ended = first.request is None
        second = shop.run(write(shop.new_client()))
        shop.insert(*users)
        assert first.finish() == second == shop.run(write(shop.client))
        assert shop.find() == users
        if has_ended:
            break


def test_insert_does_not_divide_its_documents_by_a_cached_collection() -> None:
    for write in (insert(*map(user, range(5, 12)), ordered=False), WRITES["insert without ids"]):
        shop = new_shop()
        drop_and_fill(shop, shop.new_client())
        first = shop.run(write(shop.client))
        before = shop.find()
        assert shop.run(write(shop.new_client())) == first
        assert shop.find() == before


def test_queued_repetition_looks_in_the_former_collection() -> None:
    shop, write = new_shop(), update(pay({"_id": 1}, 1))
    shop.run(write(shop.client))
    copy(shop, shop.new_client())
    client = shop.new_client()
    callers = [Paused(shop, client.update(USERS, [pay({"_id": 1}, 2)])), Paused(shop, write(client))]
    assert [caller.finish() for caller in callers] == [{"n": 1, "nModified": 1}] * 2
    assert shop.find({"_id": 1})[0]["money"] == 12


def test_former_collections_cost_one_read_for_each_session_until_they_expire() -> None:
    shop, identities = new_shop(), count(10)
    copy(shop, shop.client)
    shop.find()

    def requests(session: bytes, number: int) -> Any:
        before = shop.memory.requests
        shop.run(shop.client.insert(USERS, [user(next(identities))], retry=RetryId(session, number)))
        return shop.memory.requests - before

    assert [requests(RETRY.session, number) for number in range(3)] == [3, 1, 1]  # a new session stores a placeholder
    [key] = [key for key in shop.memory.ttls if key.startswith(CATALOGUE_FORMER)]
    shop.memory.store(key, None)
    assert [requests(session, 1) for session in (b"a", b"b", b"c")][-1] == 2
