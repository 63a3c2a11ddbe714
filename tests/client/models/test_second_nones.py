"""The unique index of an optional field is an ordinary one until the second None arrives."""

from functools import partial
from types import SimpleNamespace
from typing import Any

import pytest

import zkv
from tests.client.models.indexed_users import User, migrate, process
from tests.documents.store.shop import USERS, Shop
from tests.documents.store.stepping import at_each_step, expire_leases
from zkv.documents.store.catalogue.access_rights import ALL_RIGHTS, Authority
from zkv.documents.store.layout.retryable_writes import RetryId

PHONE = zkv.Index("phone", unique=True)
CLEAR = {"$set": {"phone": None}, "$inc": {"n": 1}}
WRITES = {  # each leaves two documents that have no phone and n = 1
    "insert": lambda store: store.insert(USERS, [{"phone": "9"}, {"n": 1}, {"n": 1}]),
    "update many": lambda store: store.update(USERS, [{"q": {"phone": {"$gt": "0"}}, "u": CLEAR, "multi": True}]),
    "bulk": lambda store: store.update(USERS, [{"q": {"phone": phone}, "u": CLEAR} for phone in "12"]),
    "upsert": lambda store: store.update(USERS, [{"q": {"_id": id}, "u": CLEAR, "upsert": True} for id in "12"]),
}


def filled(shard_key: Any = None) -> Shop:
    shop = Shop()
    if shard_key:
        shop.run(shop.client.shard_collection(USERS, shard_key))
    process(shop, PHONE).insert_many([User(phone, phone) for phone in "012"])
    return shop


def is_ordinary(shop: Shop) -> bool:
    return "partialFilterExpression" not in process(shop).raw.index_information()["phone_1"]


def check(shop: Shop, nones: int) -> None:
    assert [one["n"] for one in shop.find({"phone": None})] == [1] * nones
    assert shop.insert({"phone": "0"})["writeErrors"][0]["code"] == 11000
    assert shop.run(shop.client.validate(USERS))["valid"]
    assert [name for name in process(shop).raw.index_information() if "phone" in name] == ["phone_1"]


def test_one_none_and_other_duplicates_change_no_index(caplog: pytest.LogCaptureFixture) -> None:
    shop = filled()
    shop.insert({"n": 1})
    check(shop, 1)
    assert is_ordinary(shop)
    assert not caplog.text


@pytest.mark.parametrize("write", WRITES)
@pytest.mark.parametrize("shard_key", [None, pytest.param({"email": "hashed"}, marks=pytest.mark.slow)])
@pytest.mark.parametrize("is_in_transaction", [False, True])
def test_a_writer_without_a_model_stores_the_second_none(write: str, shard_key: Any, is_in_transaction: bool) -> None:
    shop = filled(shard_key)
    if is_in_transaction:
        transaction = shop.client.begin_transaction()
        reply = shop.run(transaction.within(WRITES[write](transaction.store)))
        assert is_ordinary(shop)
        shop.run(transaction.commit())
    else:
        reply = shop.run(WRITES[write](shop.client))
    assert "writeErrors" not in reply
    check(shop, 2)


@pytest.mark.parametrize("write", ["insert", "bulk"])
def test_a_retryable_write_stores_no_refusal(write: str) -> None:
    shop, retry = filled(), RetryId(bytes(16), 1)
    for store in (shop.client, shop.new_client()):
        calls = SimpleNamespace(insert=partial(store.insert, retry=retry), update=partial(store.update, retry=retry))
        assert "writeErrors" not in shop.run(WRITES[write](calls))
    check(shop, 2)


def test_out_stores_the_second_none() -> None:
    shop = filled()
    process(shop).raw.aggregate([{"$unset": "phone"}, {"$out": "users"}]).to_list()
    assert len(shop.find({"phone": None})) == 3


@pytest.mark.parametrize("sparse", [False, True])
@pytest.mark.parametrize("nones", [1, 2])
def test_the_stored_nones_decide_about_a_new_index(sparse: bool, nones: int) -> None:
    shop = Shop()
    process(shop).insert_many([User("a") for _ in range(nones)])
    process(shop, zkv.Index("phone", unique=True, sparse=sparse)).ensure_indexes()
    assert is_ordinary(shop) == (nones == 1)


def test_a_field_that_a_migration_has_made_required_allows_one_null() -> None:
    shop = filled()
    shop.run(shop.client.index_migration(USERS, [{"key": {"phone": 1}, "unique": True}]).apply())
    assert shop.insert({}, {})["n"] == 1


def test_a_hidden_index_stays_hidden_with_its_nones() -> None:
    shop = filled()
    shop.run(shop.client.modify_collection(USERS, {"index": {"name": "phone_1", "hidden": True}}))
    assert shop.insert({}, {})["n"] == 2
    assert "IXSCAN" not in str(process(shop).raw.find({"phone": "1"}).explain())


@pytest.mark.slow
def test_another_writer_finishes_the_replacement() -> None:
    for shop, paused in at_each_step(filled, lambda shop: WRITES["insert"](shop.new_client())):
        expire_leases(shop)
        assert shop.insert({"n": 1}, {"n": 1}, {"phone": "0"})["n"] == 2
        assert paused.finish() == {"n": 3}
        check(shop, 4)


@pytest.mark.slow
def test_the_replacement_undoes_no_migration() -> None:
    for shop, paused in at_each_step(filled, lambda shop: WRITES["insert"](shop.new_client())):
        expire_leases(shop)
        migrate(shop, process(shop, "phone"))
        assert paused.finish() == {"n": 3}
        assert shop.insert({"phone": "0"}) == {"n": 1}


def test_a_replacement_in_a_transaction_conflicts_with_a_new_document() -> None:
    shop = filled()
    transaction = shop.client.begin_transaction()
    shop.run(transaction.within(WRITES["insert"](transaction.store)))
    shop.insert({"phone": "5"})
    with pytest.raises(zkv.Conflict):
        shop.run(transaction.commit())


def test_a_transaction_of_a_gateway_has_the_rights_of_its_command() -> None:
    shop = filled()
    transaction = shop.client.acting_for(Authority()).begin_transaction()
    shop.run(transaction.within(WRITES["insert"](transaction.store.acting_for(ALL_RIGHTS))))
    shop.run(transaction.commit())
    check(shop, 2)
