"""Inserts and finds documents."""

from typing import Any

import bson
import pytest

from tests.documents.store.shop import USERS, Shop
from zkv.core.client.request import KeyRequest, Request
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.retryable_writes import RetryId
from zkv.errors import Unavailable

SESSION = b"session-of-a-pal"


def test_inserted_documents_are_found_in_order_of_id() -> None:
    shop = Shop()
    assert shop.find() == []
    assert shop.insert({"name": "ada", "_id": 2}, {"_id": 1}) == {"n": 2}
    assert shop.find(batch=1) == [{"_id": 1}, {"_id": 2, "name": "ada"}]
    assert shop.find({"_id": 2}) == [{"_id": 2, "name": "ada"}]
    assert shop.requests_of(lambda: shop.find({"_id": 2})) == 1


def test_insert_is_one_log_entry() -> None:
    shop = Shop()
    shop.insert({"_id": 1})
    writes = len(shop.memory.writes)
    assert shop.requests_of(lambda: shop.insert(*({"_id": number} for number in range(2, 500)))) == 1
    assert len(shop.memory.writes) == writes + 1


@pytest.mark.parametrize(("ordered", "inserted", "refused"), [(True, 1, [1]), (False, 3, [1, 3])])
def test_duplicates_are_reported(ordered: bool, inserted: int, refused: list[int]) -> None:
    shop = Shop()
    shop.insert({"_id": 1})
    answer = shop.insert({"_id": 2}, {"_id": 1.0}, {"_id": 3}, {"_id": 2}, {"_id": 4}, ordered=ordered)
    assert (answer["n"], [error["index"] for error in answer["writeErrors"]]) == (inserted, refused)
    assert answer["writeErrors"][0]["code"] == Code.DuplicateKey
    assert answer["writeErrors"][0]["keyValue"] == {"_id": 1.0}


def test_repeated_insert_gets_old_answer_through_any_client() -> None:
    shop = Shop()
    retry = RetryId(SESSION, 7)
    first = shop.insert({"_id": 1}, {"_id": 2}, retry=retry)
    assert shop.insert({"_id": 1}, {"_id": 2}, retry=retry) == first
    shop.client = shop.new_client()
    assert shop.insert({"_id": 1}, {"_id": 2}, retry=retry) == first
    assert len(shop.find()) == 2
    with pytest.raises(DocumentError) as refused:
        shop.insert({"_id": 3}, retry=RetryId(SESSION, 6))
    assert refused.value.code == Code.TransactionTooOld


def test_lost_reply_of_insert_has_one_effect() -> None:
    shop = Shop()
    shop.insert({"_id": 1}, retry=RetryId(SESSION, 1))

    def lose_reply(request: Request[object]) -> None:
        if isinstance(request, KeyRequest) and request.is_atomic:
            shop.memory.before = lambda request: None
            shop.memory.ask(request)
            raise Unavailable("the connection was lost", effect="unknown")

    shop.memory.before = lose_reply
    with pytest.raises(Unavailable):
        shop.insert({"_id": 2}, retry=RetryId(SESSION, 2))
    assert shop.insert({"_id": 2}, retry=RetryId(SESSION, 2)) == {"n": 1}
    assert len(shop.find()) == 2


def test_long_id_is_refused() -> None:
    shop = Shop()
    assert shop.insert({"_id": "x" * 1_900}) == {"n": 1}
    assert shop.insert({"_id": "x" * 2_000})["writeErrors"][0]["code"] == 17280


def test_deep_document_is_refused() -> None:
    shop = Shop()
    deep: dict[str, Any] = {}
    for _ in range(99):
        deep = {"": deep}
    assert shop.insert(deep) == {"n": 1}
    for document in ({"a": deep}, bson.encode({"": deep})):
        answer = shop.run(shop.client.insert(USERS, [document]))
        assert answer["writeErrors"][0]["code"] == Code.Overflow


def test_large_documents_are_inserted_in_several_batches() -> None:
    shop = Shop()
    shop.insert(*({"_id": number, "content": "x" * 1_000_000} for number in range(10)))
    assert [len(user["content"]) for user in shop.find()] == [1_000_000] * 10


@pytest.mark.parametrize(
    ("database", "collection"), [("a.b", "c"), ("", "c"), ("a", ""), ("a", "$c"), ("a", "c" * 300)]
)
def test_invalid_name_is_refused(database: str, collection: str) -> None:
    shop = Shop()
    with pytest.raises(DocumentError) as refused:
        shop.run(shop.client.insert(Namespace(database, collection), [{}]))
    assert refused.value.code == Code.InvalidNamespace


def test_sort_skip_limit_and_projection() -> None:
    shop = Shop()
    shop.insert(*({"_id": number, "place": number % 3, "name": str(number)} for number in range(10)))
    found = shop.find({"_id": {"$gt": 1}}, sort={"place": 1, "_id": -1}, skip=1, limit=3, batch=2)
    assert [user["_id"] for user in found] == [6, 3, 7]
    assert shop.find({"_id": 5}, projection={"place": 1}) == [{"_id": 5, "place": 2}]
    assert [user["_id"] for user in shop.find(sort={"_id": -1}, limit=2)] == [9, 8]


def test_collection_that_another_client_has_dropped_is_created_again() -> None:
    shop = Shop()
    shop.insert({"_id": 1})
    other = shop.new_client()
    shop.run(other.drop_collection(USERS))
    assert shop.find() == []
    shop.insert({"_id": 2})
    shop.run(other.drop_collection(USERS))
    shop.insert({"_id": 3})
    assert shop.find() == [{"_id": 3}]
    assert not [key for key in shop.memory.keys if key.startswith(b"catalogue/g")]


def test_new_documents_after_the_table_was_dropped() -> None:
    shop = Shop()

    def drop_table() -> None:
        shop.insert({"name": "ada", "_id": 1})
        memory = shop.memory
        memory.has_table = False
        memory.rows.clear()
        memory.keys.clear()

    drop_table()
    assert shop.find({"_id": 1}) == []
    drop_table()
    assert shop.insert({"_id": 1}) == {"n": 1}
    drop_table()
    assert shop.find({"name": "ada"}) == []
    drop_table()
    assert shop.run(shop.client.count(USERS)) == 0
    drop_table()
    update = {"q": {"_id": 1}, "u": {"$set": {"name": "grace"}}}
    assert shop.run(shop.client.update(USERS, [update]))["n"] == 0
    drop_table()
    assert shop.run(shop.client.update(USERS, [{**update, "q": {"name": "ada"}, "multi": True}]))["n"] == 0
    drop_table()
    assert shop.run(shop.client.delete(USERS, [{"q": {"_id": 1}, "limit": 1}]))["n"] == 0
    drop_table()
    assert shop.run(shop.client.update(USERS, [{**update, "upsert": True}]))["n"] == 1


@pytest.mark.parametrize("collation", [{"locale": "simple"}, {"locale": "en", "strength": 2}])
def test_duplicate_names_the_element_of_an_array(collation: dict[str, object]) -> None:
    shop = Shop()
    index = {"key": {"tags": -1, "kind": 1}, "unique": True, "collation": collation}
    shop.run(shop.client.create_indexes(USERS, [index]))
    shop.insert({"tags": ["b"], "kind": 1})
    (error,) = shop.insert({"tags": ["a", "b", "c"], "kind": 1})["writeErrors"]
    assert error["keyValue"] == {"tags": "b", "kind": 1}
