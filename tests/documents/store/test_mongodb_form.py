"""An index is listed in a form that MongoDB accepts, and means the same after it was created from that form."""

from typing import Any

import pytest

from tests.client.memory_databases import blocking_database
from tests.documents.store.shop import USERS, Shop
from tests.documents.store.unusual_indexes import DECLARED, UNIQUE, Customer, fill
from zkv.documents.errors import DocumentError
from zkv.documents.store.indexes.mongodb_form import all_for_mongodb


def customers(shop: Shop, name: str) -> Any:
    return blocking_database(shop).collection("users", Customer, indexes=[DECLARED[name]])


def listed(shop: Shop) -> list[dict[str, Any]]:
    return all_for_mongodb(shop.run(shop.client.list_indexes(USERS)))


@pytest.mark.parametrize("name", DECLARED)
def test_restored_index_is_the_declared_one(name: str) -> None:
    source, copy = Shop(), Shop()
    fill(customers(source, name))
    copy.insert(*source.find())
    for shop in (copy, source):  # a restore can also meet the existing index
        shop.run(shop.client.create_indexes(USERS, listed(source)))
    restored = customers(copy, name)
    migration = copy.client.index_migration(USERS, restored._declared.indexes.specs)
    assert copy.run(migration.differences()) == ([], [], [])
    restored.insert_one(Customer("NO"))
    assert listed(copy) == listed(source)
    if name in UNIQUE:
        with pytest.raises(DocumentError, match="E11000"):
            restored.insert_one(Customer("NO", "1"))


@pytest.mark.parametrize(
    ("name", "option", "given", "shown"),
    [
        ("sparse", "sparse", True, None),
        ("compound", "sparse", True, None),
        ("hashed", "key", {"tax": "hashed"}, {"tax": 1}),
        ("two_hashed", "key", {"country": "hashed", "tax": "hashed"}, {"country": 1, "tax": 1}),
        ("one_hashed", "key", {"country": "hashed", "tax": -1}, {"country": "hashed", "tax": -1}),
        ("descending_id", "key", {"_id": -1}, {"_id": -1, "zkv:none": 1}),
        ("flags", "unique", "yes", True),
    ],
)
def test_only_the_gateway_lists_another_form(name: str, option: str, given: object, shown: object) -> None:
    shop = Shop()
    fill(customers(shop, name))
    _, index = listed(shop)
    assert index.get(option) == shown
    assert customers(shop, name).raw.index_information()[index["name"]][option] == given


@pytest.mark.parametrize(
    ("one", "other"),
    [
        ({"key": {"a": "hashed"}, "unique": True}, {"key": {"a": 1}, "unique": True, "sparse": False}),
        ({"key": {"a": 1}, "collation": {"locale": "de_DE"}}, {"key": {"a": 1}, "collation": {"locale": "de_CH"}}),
    ],
)
def test_indexes_with_one_form_for_mongodb_can_be_restored_into_zkv(one: dict[str, Any], other: dict[str, Any]) -> None:
    source, copy = Shop(), Shop()
    source.run(source.client.create_indexes(USERS, [{**one, "name": "one"}, {**other, "name": "other"}]))
    copy.run(copy.client.create_indexes(USERS, listed(source)))
    assert copy.run(copy.client.list_indexes(USERS)) == source.run(source.client.list_indexes(USERS))
