"""Transactions and indexed arrays above the size of one log entry."""

from typing import Any

import pytest

from tests.documents.store.change_streams import all_events, kinds, watch
from tests.documents.store.shop import USERS, Shop
from zkv import limits
from zkv.documents.errors import Code
from zkv.documents.methods import CollectionMethods


def update(shop: Shop, identity: int, change: dict[str, Any]) -> None:
    methods = CollectionMethods(shop.client, USERS)
    shop.run(methods.update({"_id": identity}, change, multi=False, upsert=False, array_filters=()))


def test_index_has_an_array_of_several_parts() -> None:
    shop, count = Shop(), limits.BATCH_OPERATIONS_MAX + 1
    shop.insert({"_id": 1, "tags": list(range(count))})
    shop.run(shop.client.create_indexes(USERS, [{"key": {"tags": 1}, "unique": True}]))
    update(shop, 1, {"$set": {"tags": list(range(count, 2 * count))}})
    assert [len(shop.find({"tags": tag})) for tag in (0, count, 2 * count - 1)] == [0, 1, 1]
    assert shop.insert({"_id": 2, "tags": list(range(count + 1))})["writeErrors"][0]["code"] == Code.DuplicateKey
    assert shop.insert({"_id": 2, "tags": list(range(count))}) == {"n": 1}


def test_several_documents_share_no_commit_above_one_batch() -> None:
    """Parts would lock the collection's count, and wait during an upgrade."""
    shop = Shop()
    shop.run(shop.client.create_indexes(USERS, [{"key": {"tags": 1}}]))
    shop.insert(*({"_id": number} for number in range(30)))
    methods = CollectionMethods(shop.client, USERS)
    shop.run(methods.update({}, {"$set": {"tags": list(range(50))}}, multi=True, upsert=False, array_filters=()))
    assert len(shop.find({"tags": 49})) == 30
    assert max(map(len, shop.memory.writes)) <= limits.BATCH_OPERATIONS_MAX


def test_descriptions_of_a_transaction_continue_in_further_rows(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("zkv.documents.store.changes.journal._ROW_BYTES_MAX", 180)
    shop = Shop()
    shop.insert(*({"_id": number} for number in range(20)))
    stream, transaction = watch(shop), shop.client.begin_transaction()
    methods = CollectionMethods(transaction.store, USERS)
    for number in range(20):
        steps = methods.update({"_id": number}, {"$set": {"a": 1}}, multi=False, upsert=False, array_filters=())
        shop.run(transaction.within(steps))
    shop.run(transaction.commit())
    assert kinds(all_events(shop, stream)) == [("update", number) for number in range(20)]
    assert max(len(one.value) for one in shop.memory.writes[-1] if hasattr(one, "value")) <= 200
