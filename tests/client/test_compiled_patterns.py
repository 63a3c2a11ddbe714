"""A result of `re.compile` searches strings in the Python client, as it does through a driver."""

import re
from typing import Any

import pytest
from bson import Regex

import zkv
from tests.client.memory_databases import blocking_database
from tests.documents.store.shop import Shop

A = re.compile(r"^a", re.IGNORECASE)
NAMES = ["Ada", "adam", "Zoe"]


@pytest.fixture(params=[False, True], ids=["scan", "index"])
def users(request: pytest.FixtureRequest) -> zkv.Collection:
    users = blocking_database(Shop()).users
    users.insert_many({"_id": name, "name": name, "friends": NAMES} for name in NAMES)
    if request.param:
        users.create_index("name")
    return users


@pytest.mark.parametrize(
    ("filter", "expected"),
    [
        ({"name": A}, NAMES[:2]),
        ({"_id": A}, NAMES[:2]),
        ({"name": re.compile(r"^ad")}, ["adam"]),
        ({"name": {"$regex": A}}, NAMES[:2]),
        ({"$or": [{"name": {"$in": [A, "Bob"]}}]}, NAMES[:2]),
        ({"name": {"$nin": [A]}}, ["Zoe"]),
        ({"name": {"$not": A}}, ["Zoe"]),
        ({"$expr": {"$regexMatch": {"input": "$name", "regex": A}}}, NAMES[:2]),
    ],
)
def test_each_method_searches(users: zkv.Collection, filter: Any, expected: list[str]) -> None:
    assert {one["name"] for one in users.find(filter)} == set(users.distinct("name", filter)) == set(expected)
    assert users.find_one(filter)["name"] in expected
    assert len(users.find(filter).page(5).items) == len(users.aggregate([{"$match": filter}]).to_list())
    assert users.update_many(filter, {"$set": {"seen": True}}).matched_count == len(expected)
    assert users.count_documents(filter) == users.delete_many(filter).deleted_count == len(expected)


def test_update_pulls_the_matches_and_stores_a_pattern(users: zkv.Collection) -> None:
    users.update_one({"_id": "Zoe"}, {"$pull": {"friends": A}, "$set": {"rule": A}})
    assert users.find_one({"rule": A}, {"name": 0}) == {"_id": "Zoe", "friends": ["Zoe"], "rule": Regex("^a", "iu")}


def test_filter_that_contains_itself_is_refused(users: zkv.Collection) -> None:
    filter: dict[str, Any] = {}
    filter["$or"] = [filter, filter]
    with pytest.raises(zkv.DocumentError):
        users.find_one(filter)
