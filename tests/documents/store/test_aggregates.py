"""Pipelines over the documents of collections."""

from typing import Any

import bson
import pytest

from tests.documents.store.shop import USERS, Shop
from zkv.documents.errors import DocumentError
from zkv.documents.store.layout.collection import Namespace

ORDERS = Namespace("shop", "orders")
TOTALS = Namespace("shop", "totals")


def aggregated(shop: Shop, *stages: dict[str, Any], source: Namespace = ORDERS) -> list[dict[str, Any]]:
    cursor = shop.run(shop.client.aggregate(source, list(stages)))
    found = []
    while not cursor.is_exhausted:
        found += shop.run(cursor.next_batch(2))
    return [bson.decode(content) for content in found]


@pytest.fixture
def shop() -> Shop:
    shop = Shop()
    shop.insert({"_id": 1, "name": "ada"}, {"_id": 2, "name": "grace"})
    orders = [{"_id": number, "user": number % 2 + 1, "price": number} for number in range(2_000)]
    shop.run(shop.client.insert(ORDERS, orders))
    return shop


def test_group_and_lookup(shop: Shop) -> None:
    totals = aggregated(
        shop,
        {"$match": {"price": {"$lt": 4}}},
        {"$group": {"_id": "$user", "total": {"$sum": "$price"}}},
        {"$lookup": {"from": "users", "localField": "_id", "foreignField": "_id", "as": "user"}},
        {"$sort": {"_id": 1}},
    )
    assert [(one["total"], one["user"][0]["name"]) for one in totals] == [(2, "ada"), (4, "grace")]


def test_count_needs_no_documents(shop: Shop) -> None:
    group = {"$group": {"_id": 1, "n": {"$sum": 1}}}
    assert shop.requests_of(lambda: aggregated(shop, {"$match": {}}, group)) == 1
    assert aggregated(shop, group) == [{"_id": 1, "n": 2_000}]


@pytest.mark.parametrize("later", [[], [{"$count": "n"}], [{"$out": "totals"}]])
def test_pipeline_has_the_collation_of_a_collection_that_another_client_has_replaced(shop: Shop, later: Any) -> None:
    other = shop.new_client()
    shop.run(other.drop_collection(ORDERS))
    shop.run(other.create_collection(ORDERS, {"collation": {"locale": "en", "strength": 2}}))
    shop.run(other.insert(ORDERS, [{"_id": 1, "n": 1, "user": "ADA"}]))
    found = aggregated(shop, {"$match": {"user": "ada"}}, *later) or aggregated(shop, source=TOTALS)
    assert [one["n"] for one in found] == [1]


def test_group_reads_more_than_it_keeps(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("zkv.documents.limits.STAGE_BYTES_MAX", 10_000)
    shop.client = shop.client.without_disk()
    assert aggregated(shop, {"$group": {"_id": "$user"}}, {"$sort": {"_id": 1}}) == [{"_id": 1}, {"_id": 2}]
    with pytest.raises(DocumentError, match="memory"):
        aggregated(shop, {"$group": {"_id": "$price"}})


def test_lookup_reads_what_belongs_to_the_documents(shop: Shop) -> None:
    """A read of the whole collection would need several pages."""
    match, join = {"$match": {"_id": 1}}, {"from": "orders", "localField": "_id", "foreignField": "_id", "as": "order"}

    def look_up() -> None:
        (user,) = aggregated(shop, match, {"$lookup": join}, source=Namespace("shop", "users"))
        assert user["order"] == [{"_id": 1, "user": 2, "price": 1}]

    assert shop.requests_of(look_up) == 2


def test_pipeline_with_documents_of_its_own_needs_no_collection(shop: Shop) -> None:
    join = {"from": "users", "localField": "a", "foreignField": "_id", "as": "user"}
    stages: list[dict[str, Any]] = [{"$documents": [{"a": 1}, {"a": 2}]}, {"$match": {"a": 2}}, {"$lookup": join}]
    database = Namespace("shop", "$cmd.aggregate")
    assert aggregated(shop, *stages, source=database) == [{"a": 2, "user": [{"_id": 2, "name": "grace"}]}]
    with pytest.raises(DocumentError, match=r"\$cmd"):
        aggregated(shop, *stages[1:], source=database)


def test_first_results_need_one_page(shop: Shop) -> None:
    def first() -> None:
        cursor = shop.run(shop.client.aggregate(ORDERS, [{"$project": {"price": 1}}]))
        assert len(shop.run(cursor.next_batch(10))) == 10

    assert shop.requests_of(first) == 1


def test_out_replaces_the_collection_and_keeps_its_indexes(shop: Shop) -> None:
    shop.run(shop.client.insert(TOTALS, [{"_id": 7, "old": True}]))
    shop.run(shop.client.create_indexes(TOTALS, [{"key": {"total": 1}}]))
    group = {"$group": {"_id": "$user", "total": {"$sum": "$price"}}}
    assert aggregated(shop, group, {"$out": "totals"}) == []
    assert [one["_id"] for one in aggregated(shop, {"$sort": {"total": 1}}, source=TOTALS)] == [1, 2]
    assert len(shop.run(shop.client.list_indexes(TOTALS))) == 2
    assert len(shop.run(shop.client.list_collections("shop"))) == 3


def test_merge_changes_single_documents(shop: Shop) -> None:
    stages: list[dict[str, Any]] = [{"$match": {"_id": {"$lt": 4}}}, {"$project": {"price": 1}}]
    merge = {"$merge": {"into": "users", "whenNotMatched": "insert"}}
    aggregated(shop, *stages, merge)
    expected = [{"_id": 0, "price": 0}, {"_id": 1, "name": "ada", "price": 1}, {"_id": 2, "name": "grace", "price": 2}]
    assert shop.find() == [*expected, {"_id": 3, "price": 3}]
    with pytest.raises(DocumentError):
        aggregated(shop, *stages, {"$merge": {"into": "users", "on": "price"}})


def test_count_can_be_stored(shop: Shop) -> None:
    aggregated(shop, {"$group": {"_id": 1, "n": {"$sum": 1}}}, {"$out": "totals"})
    assert aggregated(shop, source=TOTALS) == [{"_id": 1, "n": 2_000}]


@pytest.mark.parametrize(("on", "pattern"), [("_id", {"_id": 1}), (["name", "age"], {"age": -1, "name": 1})])
def test_merge_that_must_not_match_names_the_duplicate_key(on: Any, pattern: dict[str, int]) -> None:
    shop, user = Shop(), {"_id": 1, "name": "ada", "age": 36}
    shop.insert(user)
    shop.run(shop.client.create_indexes(USERS, [{"key": {"age": -1, "name": 1}, "unique": True}]))
    with pytest.raises(DocumentError) as caught:
        aggregated(shop, {"$merge": {"into": "users", "on": on, "whenMatched": "fail"}}, source=USERS)
    assert caught.value.details == {"keyPattern": pattern, "keyValue": {path: user[path] for path in pattern}}
