"""The collections of a database lie beside each other and beside the rows of its app, which they leave alone."""

from itertools import product

import pytest

from tests.documents.store.bank import ORDERS, bank, move
from tests.documents.store.change_streams import all_events, kinds, watch
from tests.documents.store.shop import USERS, Shop
from zkv.core.formats import apps, collection_ids
from zkv.core.shard.commands import Delete, Put
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.operations.collection_restores import SavedCatalogue

JOB_KEYS = [apps.queue_prefix("shop", b"mail") + row for row in (b"body/1", b"clock", b"dead/1", b"held/1", b"ready/1")]


def ids(shop: Shop) -> dict[Namespace, bytes]:
    return {one.namespace: one.id for one in shop.run(shop.client.collections())}


def restore_users(shop: Shop, target: Namespace) -> None:
    saved = SavedCatalogue()
    saved.add((key, value) for key, (_, value) in shop.memory.rows.items())
    restore = shop.client.restore_of(saved.find(USERS), target)
    shop.run(restore.begin())
    shop.run(restore.finish(replaces=False))


def test_each_new_collection_has_the_digits_of_its_database() -> None:
    shop = bank()
    shop.run(shop.client.insert(ORDERS, [{}]))
    shop.run(shop.client.create_collection(Namespace("shop", "sharded"), is_sharded=True))
    cursor = shop.run(shop.client.aggregate(USERS, [{"$out": {"db": "reports", "coll": "users"}}]))
    shop.run(cursor.next_batch(1))
    restore_users(shop, Namespace("copy", "users"))
    assert len(set(ids(shop).values())) == 5
    assert all(one.startswith(apps.digits_of(name.database)) and len(one) == 16 for name, one in ids(shop).items())


@pytest.mark.parametrize(("is_sharded", "is_dropped", "restores"), list(product([False, True], repeat=3)))
def test_id_that_is_in_use_is_not_given_again(
    is_sharded: bool, is_dropped: bool, restores: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    shop, third = bank(), Namespace("shop", "third")
    chosen = [b"a" * 16, b"a" * 16, b"b" * 16]
    monkeypatch.setattr(collection_ids, "new_id", lambda *_: chosen.pop(0))
    shop.run(shop.client.create_collection(ORDERS, is_sharded=is_sharded))
    if is_dropped:
        shop.run(shop.client.drop_collection(ORDERS))
    restore_users(shop, third) if restores else shop.run(shop.client.create_collection(third))
    assert ids(shop)[third] == b"b" * 16


def streamed(results: int) -> tuple[list[tuple[str, object]], int]:
    """The events of a transaction between the writes of an app, and the requests that a stream needs for them."""
    shop = bank()
    shop.run(shop.client.create_collection(ORDERS))
    stream = watch(shop, collection="")
    keys = [*JOB_KEYS, *(apps.result_key("shop", b"page:%032d" % n) for n in range(results))] if results else []
    shop.memory.write([Put(key, b"=") for key in keys])
    transaction = shop.client.begin_transaction()
    shop.run(transaction.within(transaction.store.insert(ORDERS, [{"_id": 7}])))
    move(shop, transaction, 0, 1, 5)
    shop.run(transaction.commit())
    shop.memory.write([Delete(key) for key in keys])
    before = shop.memory.requests
    return kinds(all_events(shop, stream)), shop.memory.requests - before


def test_jobs_and_results_cause_no_event_and_no_request_of_a_change_stream() -> None:
    assert streamed(0)[0] == [("insert", 7), ("update", 0), ("update", 1)]
    assert streamed(2_000) == streamed(0)


def test_drop_of_the_database_and_housekeeping_delete_no_job() -> None:
    shop = bank()
    shop.memory.write([Put(key, b"job") for key in JOB_KEYS])
    shop.run(shop.client.drop_database("shop"))
    shop.run(shop.client.collect_garbage())
    assert not ids(shop)
    assert [key for key in shop.memory.keys if apps.app_of(key)] == JOB_KEYS
