"""A `$group` that needs one document of each group jumps in an index, where that is exact."""

import random
from typing import Any

import bson
import pytest

from tests.documents.store.shop import USERS, Shop, shop_with
from tests.documents.store.stepping import at_each_step
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.requests import Steps

Document = dict[str, Any]
NEWEST: list[Document] = [{"$sort": {"d": 1, "at": -1}}, {"$group": {"_id": "$d", "at": {"$first": "$at"}}}]
BARRIER = {"$replaceWith": "$$ROOT"}


def guard(path: str) -> Document:
    return {"key": {path: 1}, "name": f"{path}_arrays", "partialFilterExpression": {path: {"$type": "array"}}}


def readings(kind: str = "guard") -> Shop:
    shop = Shop()
    if kind == "shard key":
        shop.run(shop.client.shard_collection(USERS, {"d": 1}))
    guards = [guard("d")] if kind in ("guard", "unique") else []
    shop.run(shop.client.create_indexes(USERS, [{"key": {"d": 1, "at": -1}, "unique": kind == "unique"}, *guards]))
    shop.insert(*({"_id": n, "d": n % 2, "at": n} for n in range(50)))
    return shop


def groups(shop: Shop, stages: list[Document]) -> Steps[list[Document]]:
    cursor = yield from shop.client.aggregate(USERS, stages)
    return list(map(bson.decode, sorted((yield from cursor.next_batch(1_000)))))


def examined(shop: Shop, stages: list[Document]) -> int:
    reply = shop.run(shop.client.explain(USERS, {"aggregate": "users", "pipeline": stages}, executes=True))
    return int(reply["stages"][0]["$cursor"]["executionStats"]["totalDocsExamined"])


@pytest.mark.parametrize(("kind", "read"), [("guard", 2), ("unique", 2), ("shard key", 2), ("unknown arrays", 50)])
def test_group_reads_one_document_each_if_its_field_has_no_arrays(kind: str, read: int) -> None:
    shop = readings(kind)
    oldest = {"$group": {"_id": "$d", "at": {"$top": {"sortBy": {"at": 1}, "output": "$at"}}}}
    for stages in (NEWEST, [{"$match": {"d": {"$gte": 0}}}, oldest], [{"$group": {"_id": "$d"}}]):
        assert shop.run(groups(shop, stages)) == shop.run(groups(shop, [BARRIER, *stages]))
        assert examined(shop, stages) == read


@pytest.mark.parametrize("kind", ["guard", "unknown arrays"])
def test_array_of_one_value_is_a_group_of_its_own(kind: str) -> None:
    for shop, running in at_each_step(lambda: readings(kind), lambda shop: groups(shop, NEWEST)):
        before = shop.run(groups(shop, [BARRIER, *NEWEST]))
        shop.run(shop.new_client().insert(USERS, [{"d": [1], "at": 7}, {"d": 0, "at": 99}]))
        after = shop.run(groups(shop, NEWEST))
        assert {"_id": [1], "at": 7} in after
        assert running.finish() in (before, after)


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(1, 9))])
def test_drawn_groups_keep_their_results(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("zkv.documents.store.planning.distinct_plans._GROUP_ENTRIES_MIN", 0)
    monkeypatch.setattr(limits, "FIRST_PAGE_ROWS", 3)
    shop, draw = Shop(), random.Random(seed)
    if seed % 3 == 2:
        shop.run(shop.client.shard_collection(USERS, {"at": 1}))
    keys = [{path: draw.choice([1, -1]) for path in paths} for paths in (["d", "at"], ["d", "e", "at"])]
    indexes = [{"key": key, "unique": seed % 3 == 1} for key in keys]
    shop.run(shop.client.create_indexes(USERS, [*indexes, guard("d"), guard("e")]))
    values = [1, 2, "a", "a\0", "a\0b", "ab", None, ..., {"b": 1}, *([[1]] if seed % 4 == 3 else [])]
    rows = [{"_id": n, "at": n * 7 % 61, "d": draw.choice(values), "e": draw.choice([1, 2])} for n in range(60)]
    shop.insert(*({name: value for name, value in row.items() if value is not ...} for row in rows))
    for _ in range(25):
        match = draw.choice([{}, {}, {"d": {"$in": [1, "a"]}}, {"d": 2, "at": {"$lt": 40}}, {"e": 1}])
        sort = {path: draw.choice([1, -1]) for path in draw.choice([["at"], ["d", "at"], ["e", "at"], ["_id"]])}
        group = {name: {draw.choice(["$first", "$last"]): "$_id"} for name in draw.choice(["", "x", "x", "x", "xy"])}
        key = draw.choice(["$d", "$d", "$e", {"e": "$e", "d": "$d"}])
        stages: list[Document] = [{"$match": match}, {"$sort": sort}, {"$group": {"_id": key, **group}}]
        assert shop.run(groups(shop, stages)) == shop.run(groups(shop, [BARRIER, *stages])), stages


def test_distinct_reads_the_documents_of_several_jumps_together() -> None:
    shop = shop_with([{"_id": n, "d": n % 3} for n in range(330)], {"d": 1})
    assert shop.run(shop.client.distinct(USERS, "d")) == [0, 1, 2]
    # A scan for each value and one behind the last, and one read of documents. The check can repeat each.
    assert shop.requests_of(lambda: shop.run(shop.client.distinct(USERS, "d"))) <= 2 * (4 + 1)
