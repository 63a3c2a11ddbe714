"""Operations by `_id` and by a unique key skip general steps. They must give the results of these steps."""

from datetime import datetime
from itertools import product
from typing import Any

import bson
import pytest
from bson import SON, Binary, Decimal128, Int64, ObjectId

from tests.client.models.memory_database import database
from tests.documents.store.shop import USERS, Shop, shop_with
from zkv.documents.errors import DocumentError
from zkv.documents.limits import DOCUMENT_LEVELS_MAX
from zkv.documents.store.writing import row_operations
from zkv.documents.updates import compile_update
from zkv.documents.values import encode_key

VALUES = [0, 1, -1, 2**30, 2**31 - 1, 2**31, 2**53, 2**53 + 1, Int64(2), 2.5, True, "a", "é" * 495, b"a"]
VALUES += [Binary(bytes(16), 4), ObjectId(bytes(12)), datetime(2026, 5, 1)]
SCAN = {"$natural": 1}


@pytest.mark.parametrize("number", [0, 1, 255, 2**31, 2**53 - 1, 2**53, 2**53 + 1, -1])
def test_an_int_has_the_key_of_an_equal_decimal(number: int) -> None:
    assert encode_key(number) == encode_key(Decimal128(str(number)))


def test_updates_of_top_level_fields_equal_parsed_ones() -> None:
    def result(update: Any, old: object) -> object:
        try:
            return bson.encode(compile_update(update).apply({"_id": 1, "b": old}, environment))
        except DocumentError as error:
            return error.code, error.what

    environment = Shop().environment()
    for operator, name, old, value in product(("$inc", "$set"), ("_id", "a", "b", "c"), VALUES[::2], VALUES):
        update = {"$mul": {"c": 2, "B": 2}, operator: {name: value}}
        assert result(update, old) == result(SON(update), old)


def test_an_update_of_the_deepest_document_cannot_add_a_level() -> None:
    shop, deep = Shop(), {}
    for _ in range(DOCUMENT_LEVELS_MAX - 2):
        deep = {"a": deep}
    assert shop.insert({"_id": 1, "a": deep}) == {"n": 1}
    answer = shop.run(shop.client.update(USERS, [{"q": {"_id": 1}, "u": {"$rename": {"a": "b.a"}}}]))
    assert "levels" in answer["writeErrors"][0]["errmsg"]


def test_queries_by_keys_find_what_a_scan_finds() -> None:
    documents = [{"_id": one, "a": one, "b": one, "n": place % 2} for place, one in enumerate(VALUES)]
    shop = shop_with(documents, {"a": 1, "b": -1}, unique=True)
    for value in [*VALUES, 1.0, 7]:
        listed = {"$in": [value, "a", 1, value]}
        filters = [{"_id": value}, {"_id": listed}, {"_id": listed, "n": 0}, {"a": value}, {"b": value, "a": value}]
        for filter, projection in product(filters, ({}, {"a": 1, "_id": 0})):
            assert shop.find(filter, projection=projection) == shop.find(filter, projection=projection, hint=SCAN)


def test_a_list_of_ids_follows_the_default_collation() -> None:
    shop = Shop()
    shop.run(shop.client.create_collection(USERS, {"collation": {"locale": "en", "strength": 2}}))
    shop.insert({"_id": "Ada", "n": 1})
    assert shop.find({"_id": {"$in": ["ada"]}}) == [{"_id": "Ada", "n": 1}]
    assert shop.find({"_id": "ada"}, projection={"_id": 0}) == [{"n": 1}]


@pytest.mark.parametrize("filter", [{"_id": 1}, {"_id": {"$in": [1, 2, 3]}, "n": {"$lt": 2}}])
def test_a_count_by_ids_takes_one_request(filter: dict[str, Any]) -> None:
    shop = shop_with([{"_id": 1, "n": 1}, {"_id": 2, "n": 2}], {"n": 1})
    before = shop.memory.requests
    assert shop.run(shop.client.count(USERS, filter)) == 1
    assert shop.memory.requests == before + 1


@pytest.mark.interpreted
@pytest.mark.parametrize(
    ("update", "is_computed", "tag"),
    [
        ({"$inc": {"n": 1}}, False, "b"),
        ({"$push": {"a.tags": "c"}}, True, "c"),
        ({"$set": {"a.tags.1": "c"}}, True, "c"),
        ({"$rename": {"other": "a"}}, True, "c"),
        ([{"$set": {"a.tags": ["c"]}}], True, "c"),
    ],
)
def test_an_update_computes_only_the_entries_of_fields_that_it_touches(update, is_computed, tag, monkeypatch) -> None:
    shop, computed, usual = Shop(), [], row_operations.entries_of
    users = database(shop).collection("users")
    users.create_index("a.tags")
    users.insert_one({"_id": 1, "a": {"tags": ["a", "b"]}, "other": {"tags": ["c"]}})
    monkeypatch.setattr(row_operations, "entries_of", lambda *given: computed.append(given) or usual(*given))
    users.update_one({"_id": 1}, update)
    assert bool(computed) == is_computed
    assert [one["_id"] for one in users.find({"a.tags": tag}, hint="a.tags_1")] == [1]


@pytest.mark.interpreted
@pytest.mark.parametrize(
    ("update", "is_computed", "entries"),
    [
        ({"$inc": {"n": 1}}, False, 1),
        ({"$set": {"state.open": False}}, True, 0),
        ({"$unset": {"state": 1}}, True, 0),
        ({"$rename": {"state": "old"}}, True, 0),
        ({"$set": {"state.open": False, "pinned": 1}}, True, 1),
        ({"$set": {"missing": [1, 2]}}, True, 2),
    ],
)
def test_a_partial_index_also_depends_on_the_fields_of_its_filter(update, is_computed, entries, monkeypatch) -> None:
    shop, computed, usual = Shop(), [], row_operations.entries_of
    users = database(shop).collection("users")
    users.create_index(
        "missing", partialFilterExpression={"$or": [{"state.open": True}, {"pinned": {"$exists": True}}]}
    )
    users.insert_one({"_id": 1, "state": {"open": True}})
    monkeypatch.setattr(row_operations, "entries_of", lambda *given: computed.append(given) or usual(*given))
    users.update_one({"_id": 1}, update)
    assert bool(computed) == is_computed
    assert users.find({}, hint="missing_1").explain()["executionStats"]["totalKeysExamined"] == entries
