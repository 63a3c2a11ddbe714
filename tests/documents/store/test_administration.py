"""Collections, databases, statistics and plans."""

from typing import Any

import pytest

from tests.documents.store.shop import USERS, Shop
from zkv import limits
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.layout.collection import Namespace

PEOPLE = Namespace("shop", "people")


def refused(shop: Shop, steps: Any) -> int:
    with pytest.raises(DocumentError) as error:
        shop.run(steps)
    return error.value.code


def stages(plan: dict[str, Any]) -> list[str]:
    """The stages of a plan, the last one first."""
    return [plan["stage"], *(stages(plan["inputStage"]) if "inputStage" in plan else [])]


def test_collections_are_listed_by_database() -> None:
    shop = Shop()
    assert shop.run(shop.client.list_databases()) == []
    shop.insert({"_id": 1})
    shop.run(shop.client.create_collection(PEOPLE))
    shop.run(shop.client.create_collection(Namespace("shop2", "people")))
    assert [one["name"] for one in shop.run(shop.client.list_collections("shop"))] == ["people", "users"]
    assert shop.run(shop.client.list_databases()) == ["shop", "shop2"]
    assert refused(shop, shop.client.create_collection(PEOPLE)) == Code.NamespaceExists
    assert (
        refused(shop, shop.client.create_collection(Namespace("shop", "log"), {"capped": True})) == Code.InvalidOptions
    )
    assert shop.run(shop.client.drop_database("shop")) == {"dropped": "shop"}
    assert shop.run(shop.client.list_databases()) == ["shop2"]


def test_renamed_collection_keeps_documents_and_indexes() -> None:
    shop = Shop()
    other = shop.new_client()
    shop.insert({"_id": 1, "name": "ada"})
    shop.run(shop.client.create_indexes(USERS, [{"key": {"name": 1}}]))
    shop.run(other.insert(USERS, [{"_id": 2}]))
    assert refused(shop, shop.client.rename_collection(PEOPLE, USERS)) == Code.NamespaceNotFound
    shop.run(shop.client.rename_collection(USERS, PEOPLE))
    assert shop.run(shop.client.count(PEOPLE, {"name": "ada"})) == 1
    assert len(shop.run(shop.client.list_indexes(PEOPLE))) == 2
    shop.run(other.insert(USERS, [{"_id": 3}]))  # a client that knows the old name begins a new collection
    assert shop.find() == [{"_id": 3}]
    assert refused(shop, shop.client.rename_collection(USERS, PEOPLE)) == Code.NamespaceExists
    shop.run(shop.client.rename_collection(USERS, PEOPLE, drop_target=True))
    assert shop.run(other.count(PEOPLE)) == 1


def test_dropped_collections_leave_no_rows() -> None:
    shop = Shop()
    shop.insert(*({"_id": number, "place": number} for number in range(900)))
    shop.run(shop.client.create_indexes(USERS, [{"key": {"place": 1}}, {"key": {"place": -1}}]))
    assert shop.run(shop.client.drop_indexes(USERS, "place_1")) == 3
    shop.run(shop.client.collect_garbage())
    assert sum(b"/i" in key for key in shop.memory.keys) == 900
    assert shop.run(shop.client.drop_collection(USERS))["nIndexesWas"] == 2
    shop.run(shop.client.collect_garbage())
    assert set(shop.memory.keys) == set(shop.memory.ttls)  # only the name, for change streams, and it has a TTL


def test_statistics_count_documents() -> None:
    shop = Shop()
    shop.insert(*({"_id": number, "name": "x" * 80} for number in range(50)))
    stats = shop.run(shop.client.collection_stats(USERS))
    assert (stats["count"], stats["nindexes"]) == (50, 1)
    assert 100 <= stats["avgObjSize"] == stats["size"] // 50 < 120


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ({"filter": {"_id": 7}}, ["IDHACK"]),
        ({"filter": {"place": 7}}, ["FETCH", "IXSCAN"]),
        ({"filter": {"name": "ada"}}, ["COLLSCAN"]),
        ({"filter": {"place": 7}, "sort": {"name": 1}}, ["SORT", "FETCH", "IXSCAN"]),
        ({"sort": {"place": -1}, "limit": 3}, ["LIMIT", "FETCH", "IXSCAN"]),
        ({"filter": {"place": 7}, "hint": "_id_"}, ["COLLSCAN"]),
    ],
)
def test_explained_plan_is_the_executed_one(query: dict[str, Any], expected: list[str]) -> None:
    shop = Shop()
    shop.insert(*({"_id": number, "place": number % 100} for number in range(500)))
    shop.run(shop.client.create_indexes(USERS, [{"key": {"place": 1}}]))
    explained = shop.run(shop.client.explain(USERS, {"find": "users", **query}, executes=True))
    assert stages(explained["queryPlanner"]["winningPlan"]) == expected
    statistics = explained["executionStats"]
    assert statistics["nReturned"] == len(shop.find(**query))
    assert (statistics["totalDocsExamined"] == 500) == ("COLLSCAN" in expected)


def test_many_values_are_found_by_an_index() -> None:
    shop = Shop()
    shop.insert(*({"_id": number, "place": number % 1_000} for number in range(3_000)))
    shop.run(shop.client.create_indexes(USERS, [{"key": {"place": 1}}]))
    spec = {"place": {"$in": list(range(0, 1_000, 2))}}
    explained = shop.run(shop.client.explain(USERS, {"find": "users", "filter": spec}, executes=True))
    assert explained["executionStats"]["totalDocsExamined"] == 1_500
    assert [user["place"] for user in shop.find(spec, sort={"place": -1}, limit=4)] == [998, 998, 998, 996]
    assert shop.run(shop.client.count(USERS, spec)) == 1_500


def test_sort_beyond_memory_needs_a_disk_or_an_index(monkeypatch: pytest.MonkeyPatch) -> None:
    shop = Shop()
    monkeypatch.setattr("zkv.documents.limits.STAGE_BYTES_MAX", 100_000)
    shop.client = shop.client.without_disk()
    shop.insert(*({"_id": number, "name": "x" * 1_000, "place": -number} for number in range(200)))
    with pytest.raises(DocumentError) as error:
        shop.find(sort={"place": 1})
    assert error.value.code == Code.QueryExceededMemoryLimitNoDiskUseAllowed
    assert len(shop.find(sort={"place": 1}, limit=5)) == 5
    shop.run(shop.client.create_indexes(USERS, [{"key": {"place": 1}}]))
    assert [user["_id"] for user in shop.find(sort={"place": 1})] == list(range(199, -1, -1))


def test_document_with_too_many_index_entries_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("zkv.documents.store.layout.limits.INDEX_ENTRIES_MAX", 950)
    shop = Shop()
    shop.run(shop.client.create_indexes(USERS, [{"key": {"tags": 1}}]))
    answer = shop.insert({"_id": 1, "tags": list(range(limits.BATCH_OPERATIONS_MAX))})
    assert answer["writeErrors"][0]["code"] == Code.CannotCreateIndex
    assert shop.insert({"_id": 1, "tags": list(range(900))}) == {"n": 1}


@pytest.mark.parametrize(
    ("spec", "code"),
    [
        ({"key": {}}, Code.CannotCreateIndex),
        ({"key": {"a": "unknown"}}, Code.CannotCreateIndex),
        ({"key": {"a": 0}}, Code.CannotCreateIndex),
        ({"key": {"a": 1}, "wrong": 1}, 197),
        ({"key": {"a": 1}, "collation": {"locale": "en", "strength": 0}}, Code.BadValue),
        ({"key": {"a": 1, "b": 1}, "expireAfterSeconds": 1}, Code.CannotCreateIndex),
        ({"key": {"b": 1}, "partialFilterExpression": {"a": {"$ne": 1}}}, Code.CannotCreateIndex),
        ({"key": {"b": 1}, "partialFilterExpression": {"$or": [{"a": {"$exists": False}}]}}, Code.CannotCreateIndex),
        ({"key": {"b": 1}, "partialFilterExpression": 1}, Code.TypeMismatch),
        ({"key": {"b": 1}, "name": "a_1"}, Code.IndexKeySpecsConflict),
        ({"key": {"a": 1}, "name": "other"}, Code.IndexOptionsConflict),
    ],
)
def test_invalid_index_is_refused(spec: dict[str, Any], code: int) -> None:
    shop = Shop()
    shop.run(shop.client.create_indexes(USERS, [{"key": {"a": 1}}]))
    assert refused(shop, shop.client.create_indexes(USERS, [spec])) == code


def test_list_of_collections_with_a_prefix_has_no_others() -> None:
    shop = Shop()
    for name in ("people", "use", "users", "usf"):
        shop.run(shop.client.create_collection(Namespace("shop", name)))
    assert [one["name"] for one in shop.run(shop.client.list_collections("shop", "use"))] == ["use", "users"]
