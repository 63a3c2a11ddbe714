"""The methods of the Python clients, on a store in memory."""

from collections.abc import Callable
from types import MappingProxyType
from typing import Any

import pytest

from tests.documents.store.shop import USERS, Shop
from zkv.documents.errors import Code, DocumentError
from zkv.documents.methods import CollectionMethods, QueryBuilder


@pytest.fixture
def shop() -> Shop:
    shop = Shop()
    shop.insert({"_id": 1}, {"_id": 2})
    return shop


def methods(shop: Shop) -> Any:  # the tests also give arguments of wrong types
    return CollectionMethods(shop.client, USERS)


@pytest.mark.parametrize(
    ("call", "what"),
    [
        (lambda users: users.insert_one("ada"), "the document must be a dict, not str"),
        (lambda users: users.insert_many([{"_id": 3}, 4], ordered=True), "the document must be a dict, not int"),
        (lambda users: users.find(5, None, None), "the filter must be a dict, not int"),
        (lambda users: users.delete("ada", limit=1), "the filter must be a dict, not str"),
        (lambda users: users.count_documents(None, skip=0, limit=0), "the filter must be a dict, not NoneType"),
        (
            lambda users: users.update({}, "ada", multi=False, upsert=False, array_filters=()),
            "the update must be a dict, not str",
        ),
        (lambda users: users.replace_one({}, [{}], upsert=False), "the replacement must be a dict, not list"),
    ],
)
def test_arguments_of_other_types_are_refused(shop: Shop, call: Callable[[Any], Any], what: str) -> None:
    with pytest.raises(DocumentError) as refused:
        shop.memory.run(call(methods(shop)))
    assert (refused.value.what, refused.value.code) == (what, Code.TypeMismatch)
    assert shop.find() == [{"_id": 1}, {"_id": 2}]


@pytest.mark.parametrize(
    ("call", "what"),
    [
        (lambda users: users.find(None, None, None, skip=-1), "skip must be a whole number from 0 on, not -1"),
        (lambda users: users.find(None, None, None, limit="a"), "limit must be a whole number from 0 on, not 'a'"),
        (lambda users: users.count_documents({}, skip=0, limit=-1), "limit must be a whole number from 0 on, not -1"),
        (lambda users: users.distinct(5), "the key must be a str, not int"),
    ],
)
def test_impossible_numbers_and_names_are_refused(shop: Shop, call: Callable[[Any], Any], what: str) -> None:
    with pytest.raises(DocumentError) as refused:
        shop.memory.run(call(methods(shop)))
    assert refused.value.what == what


def test_limit_below_zero_counts_as_one_above(shop: Shop) -> None:
    query = QueryBuilder(methods(shop).find, (None, None), {"sort": None}).limit(-1)
    cursor = shop.memory.run(query._query.begin())
    assert len(shop.memory.run(cursor.next_batch(10))) == 1
    assert cursor.is_exhausted


def test_read_only_mapping_gets_an_id(shop: Shop) -> None:
    result = shop.memory.run(methods(shop).insert_one(MappingProxyType({"name": "Ada"})))
    assert shop.find()[2:] == [{"_id": result.inserted_id, "name": "Ada"}]


def test_find_and_modify_returns_the_fields_of_its_projection(shop: Shop) -> None:
    users, change = methods(shop), {"$inc": {"a": 1, "b": 2}}
    assert shop.run(users.find_one_and_update({"_id": 1}, change, ["a"], return_document=True)) == {"_id": 1, "a": 1}
    assert shop.run(users.find_one_and_update({"a": 1}, change, projection={"a": 0, "_id": 0})) == {"b": 2}
    for invalid in ({"a": 1, "b": 0}, "a", {"a": {"$divide": ["$a", 0]}}):
        with pytest.raises(DocumentError):
            shop.run(users.find_one_and_update({"_id": 1}, change, invalid))
    assert shop.run(users.find_one_and_delete({"_id": 1}, {"b": 1})) == {"_id": 1, "b": 4}
    assert shop.run(users.find_one_and_delete({"_id": 1}, {"b": 1})) is None
