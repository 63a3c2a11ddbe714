"""Reads beside changes of the catalogue and of the documents."""

from collections.abc import Callable
from functools import partial
from typing import Any

import bson
import pytest

from tests.documents.store.shop import USERS, Shop
from tests.documents.store.stepping import (
    Running,
    all_of,
    at_each_step,
    keep_house,
    rest_of,
    restore,
    tiny_pages,  # noqa: F401  a fixture
)
from zkv.documents.errors import Code
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.requests import Steps

pytestmark = pytest.mark.usefixtures("tiny_pages")

COUNT = 7
ALL = list(range(COUNT))
RANGE = {"place": {"$gte": 0}}
Operation = Callable[[DocumentStore], Steps[Any]]


def filled(*, is_sharded: bool = False) -> Shop:
    shop = Shop()
    shop.run(shop.client.create_collection(USERS, is_sharded=is_sharded))
    shop.run(shop.client.create_indexes(USERS, [{"key": {"place": 1}}, {"key": {"tags": 1}}]))
    shop.insert(*({"_id": one, "place": 10 * one, "money": 10, "tags": ["new"]} for one in ALL))
    return shop


def ids(found: Steps[Any], batch: int = 1) -> Steps[list[int]]:
    return sorted(one["_id"] for one in (yield from all_of(found, batch)))


def counted(client: DocumentStore, spec: dict[str, Any]) -> Steps[list[int]]:
    return list(range((yield from client.count(USERS, spec))))


def updated(client: DocumentStore, spec: dict[str, Any]) -> Steps[list[int]]:
    answer = yield from client.update(USERS, [{"q": spec, "u": {"$inc": {"place": 25}}, "multi": True}])
    return answer["writeErrors"][0]["code"] if "writeErrors" in answer else list(range(answer["nModified"]))


READS: dict[str, Operation] = {
    "scan": lambda client: ids(client.find(USERS)),
    "backward": lambda client: ids(client.find(USERS, sort={"_id": -1})),
    "ids": lambda client: ids(client.find(USERS, filter={"_id": {"$in": ALL}})),
    "index": lambda client: ids(client.find(USERS, filter=RANGE)),
    "index order": lambda client: ids(client.find(USERS, sort={"place": -1})),
    "sorted": lambda client: ids(client.find(USERS, sort={"money": 1})),
    "pipeline": lambda client: ids(client.aggregate(USERS, [{"$match": RANGE}, {"$project": {"place": 1}}])),
    "group": lambda client: ids(client.aggregate(USERS, [{"$group": {"_id": "$_id"}}])),
    "count": lambda client: counted(client, RANGE),
    "count of a scan": lambda client: counted(client, {"money": 10}),
    "distinct": lambda client: client.distinct(USERS, "_id"),
    "update": lambda client: updated(client, RANGE),
    "update of a scan": lambda client: updated(client, {}),
}


def change_the_catalogue(client: DocumentStore) -> Steps[None]:
    yield from client.update(USERS, [{"q": {"_id": 0}, "u": {"$push": {"tags": "old"}}}])
    yield from client.insert(USERS, [{"_id": 99, "place": [1, 2]}])
    yield from client.delete(USERS, [{"q": {"_id": 99}, "limit": 1}])
    yield from client.create_indexes(USERS, [{"key": {"money": 1, "place": 1}}])
    yield from client.drop_indexes(USERS, "tags_1")
    yield from client.modify_collection(USERS, {"validator": {"money": 10}})


@pytest.mark.slow
@pytest.mark.parametrize("name", READS)
def test_reads_survive_unrelated_changes(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "MOMENT_ROWS", 2)
    for shop, running in at_each_step(filled, lambda shop: READS[name](shop.client)):
        shop.run(change_the_catalogue(shop.new_client()))
        assert running.finish() == ALL


REMOVALS: dict[str, Callable[[Shop], object]] = {
    "drop": lambda shop: shop.run(shop.new_client().drop_collection(USERS)),
    "rename": lambda shop: shop.run(shop.new_client().rename_collection(USERS, Namespace("shop", "people"))),
    "out": lambda shop: shop.run(shop.new_client().aggregate(USERS, [{"$out": "users"}])),
    "restore": lambda shop: restore(shop, dict(shop.memory.rows)),
    "no table": lambda shop: setattr(shop.memory, "has_table", False),
    "dropIndexes": lambda shop: shop.run(shop.new_client().drop_indexes(USERS, "place_1")),
}


@pytest.mark.slow
@pytest.mark.parametrize("name", READS)
def test_reads_are_whole_or_fail_when_their_collection_goes(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "MOMENT_ROWS", 2)
    for removal, remove in REMOVALS.items():
        # A read that has returned nothing yet begins again, and then may find no collection.
        allowed = [ALL, Code.QueryPlanKilled, *([[]] if removal in ("drop", "rename", "no table") else [])]
        for shop, running in at_each_step(filled, lambda shop: READS[name](shop.client)):
            remove(shop)
            keep_house(shop)
            assert running.finish() in allowed, removal


@pytest.mark.rule(44)
@pytest.mark.parametrize("last", [{"$project": {"n": 1}}, {"$project": {"n": {"$divide": [COUNT, "$whole"]}}}])
def test_a_group_of_a_dropped_collection_has_no_result_or_error_from_a_part(
    last: dict[str, Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "MOMENT_ROWS", 2)
    group = {"$group": {"_id": None, "n": {"$sum": 1}, "whole": {"$sum": {"$toInt": {"$eq": ["$_id", ALL[-1]]}}}}}
    for shop, running in at_each_step(filled, lambda shop: all_of(shop.client.aggregate(USERS, [group, last]))):
        REMOVALS["drop"](shop)
        keep_house(shop)
        assert running.finish() in ([], [{"_id": None, "n": COUNT}])


@pytest.mark.parametrize("removal", REMOVALS)
@pytest.mark.parametrize("is_sharded", [False, True])
def test_an_open_cursor_fails_when_its_collection_goes(removal: str, *, is_sharded: bool) -> None:
    queries: list[dict[str, Any]] = [{"filter": RANGE}, {"filter": RANGE, "sort": {"money": 1}}]
    for query in queries if removal == "dropIndexes" else [*queries, {}]:
        shop = filled(is_sharded=is_sharded)
        shop.insert(*({"_id": one, "place": one} for one in range(COUNT, 60 if is_sharded else COUNT)))
        cursor = shop.run(shop.client.find(USERS, **query))
        shop.run(cursor.next_batch(1))
        REMOVALS[removal](shop)
        assert Running(shop, rest_of(cursor)).finish() == Code.QueryPlanKilled


def test_update_many_goes_on_when_it_makes_an_index_multikey() -> None:
    shop = filled()
    statement = {"q": {"tags": "new"}, "u": {"$push": {"tags": "old"}}, "multi": True}
    assert shop.run(shop.client.update(USERS, [statement])) == {"n": COUNT, "nModified": COUNT}


def test_a_document_that_moves_in_the_index_comes_once() -> None:
    shop = filled()
    cursor = shop.run(shop.client.find(USERS, filter=RANGE))
    first = [bson.decode(one) for one in shop.run(cursor.next_batch(1))]
    shop.run(shop.client.update(USERS, [{"q": {"_id": 0}, "u": {"$set": {"place": 1_000}}}]))
    assert [one["_id"] for one in first + shop.run(rest_of(cursor))] == ALL


@pytest.mark.parametrize("is_sharded", [False, True])
def test_sorted_results_stay_in_order_beside_writes(monkeypatch: pytest.MonkeyPatch, *, is_sharded: bool) -> None:
    monkeypatch.setattr(limits, "MOMENT_ATTEMPTS", 1)
    make = partial(filled, is_sharded=is_sharded)
    for shop, running in at_each_step(make, lambda shop: all_of(shop.client.find(USERS, sort={"place": 1}))):
        shop.run(shop.new_client().update(USERS, [{"q": {"_id": 2}, "u": {"$set": {"place": 55}}}]))
        assert [one["_id"] for one in running.finish()] in (ALL, [0, 1, 3, 4, 5, 2, 6])


def transact(shop: Shop, *statements: dict[str, Any]) -> None:
    transaction = shop.new_client().begin_transaction()
    assert "writeErrors" not in shop.run(transaction.within(transaction.store.update(USERS, statements)))
    shop.run(transaction.commit())


SUMS: dict[str, Operation] = {
    "scan": lambda client: all_of(client.find(USERS)),
    "ids": lambda client: all_of(client.find(USERS, filter={"_id": {"$in": ALL}})),
    "index": lambda client: all_of(client.find(USERS, filter=RANGE)),
    "values": lambda client: all_of(client.find(USERS, filter={"place": {"$in": list(range(0, 70, 10))}})),
    "index order": lambda client: all_of(client.find(USERS, sort={"place": 1})),
    "sorted": lambda client: all_of(client.find(USERS, sort={"money": 1})),
    "top": lambda client: all_of(client.find(USERS, sort={"place": 1}, limit=2)),
    "group": lambda client: all_of(client.aggregate(USERS, [{"$group": {"_id": 1, "sum": {"$sum": "$money"}}}])),
    "distinct": lambda client: client.distinct(USERS, "money"),
    "count": lambda client: client.count(USERS, {"place": {"$gte": 0, "$lt": 60}}),
}


@pytest.mark.slow
@pytest.mark.parametrize("name", SUMS)
@pytest.mark.parametrize("is_sharded", [False, True])
@pytest.mark.parametrize("small_rows", [2, 900])
def test_a_read_sees_a_transaction_whole_or_not_at_all(
    name: str, small_rows: int, monkeypatch: pytest.MonkeyPatch, *, is_sharded: bool
) -> None:
    monkeypatch.setattr(limits, "MOMENT_ROWS", small_rows)
    for shop, running in at_each_step(partial(filled, is_sharded=is_sharded), lambda shop: SUMS[name](shop.client)):
        before = shop.run(SUMS[name](shop.new_client()))
        transact(
            shop,
            {"q": {"_id": 0}, "u": {"$set": {"place": 60, "money": 5}}},
            {"q": {"_id": 6}, "u": {"$set": {"place": 0, "money": 15}}},
        )
        found, after = running.finish(), shop.run(SUMS[name](shop.new_client()))
        if is_sharded and name in ("scan", "index", "values"):  # they have no order
            found, before, after = (sorted(some, key=lambda one: one["_id"]) for some in (found, before, after))
        assert found in (before, after)
        assert not shop.memory.snapshots


@pytest.mark.parametrize("is_repeated", [False, True])
def test_a_lookup_finds_a_value_that_passes_to_another_document(*, is_repeated: bool) -> None:
    def make() -> Shop:
        shop = filled()
        assert not is_repeated or shop.find({"place": 10}, limit=1)
        return shop

    for shop, running in at_each_step(make, lambda shop: ids(shop.client.find(USERS, filter={"place": 10}, limit=1))):
        transact(shop, {"q": {"_id": 1}, "u": {"$set": {"place": 5}}}, {"q": {"_id": 0}, "u": {"$set": {"place": 10}}})
        assert running.finish() in ([0], [1])


def test_a_read_beside_endless_writes_ends() -> None:
    shop = filled()
    running = Running(shop, ids(shop.client.find(USERS), 100))
    for _ in range(500):
        if not running.advance(1).is_done:
            shop.run(shop.client.update(USERS, [{"q": {"_id": 0}, "u": {"$inc": {"money": 1}}}]))
        else:
            break
    assert running.outcome == ALL


@pytest.mark.parametrize("spec", [{}, {"_id": 1}])
def test_a_document_in_pieces_is_whole_or_its_read_fails(spec: dict[str, Any], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "ROW_BYTES", 200)
    monkeypatch.setattr(limits, "PIECES_AT_ONCE", 1)

    def make() -> Shop:
        shop = Shop()
        shop.insert({"_id": 1, "text": "a" * 500})
        return shop

    for shop, running in at_each_step(make, lambda shop: all_of(shop.client.find(USERS, filter=spec))):
        shop.run(shop.client.aggregate(USERS, [{"$set": {"text": "b" * 500}}, {"$out": "users"}]))
        keep_house(shop)
        assert [one["text"] for one in running.finish()] in (["a" * 500], ["b" * 500])
