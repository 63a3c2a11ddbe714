"""A shape of query is planned once, and its cached plans find what new ones do."""

import sys
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from random import Random
from typing import Any
from unittest.mock import Mock

import pytest
from bson import Int64, Regex

from tests.documents.store.shop import USERS, Shop, ids_of, shop_with
from zkv.core.shard.key_layout import Row
from zkv.documents.query import compile_filter
from zkv.documents.store.layout import limits
from zkv.documents.store.planning import shapes

POOLS: list[list[Any]] = [
    [0, 1, 2, 3],
    [0, 1, Int64(2), 2**62],
    [0.0, 1.0, 2.5, float("nan"), float("inf"), float("-inf")],
    ["", "a", "A", "b", "\U0001f600" * 450, "z" * 2_500 + "a", "z" * 2_500 + "b"],
    [False, True],
    [None, 1, b"", datetime.fromisoformat("2020-01-01")],
]
INDEXES: list[dict[str, Any]] = [
    {"key": {"a": 1, "b": -1}},
    {"key": {"b": 1, "a": 1, "_id": 1}, "unique": True},
    {"key": {"a": -1}, "sparse": True},
    {"key": {"b": 1}, "partialFilterExpression": {"b": {"$gt": 1}}},
    {"key": {"a": 1}, "collation": {"locale": "en", "strength": 2}},
    {"key": {"b": -1, "c": 1}},
]
OPERATORS = [(), (), ("$eq",), ("$in",), ("$gte",), ("$lt",), ("$gte", "$lte")]


@pytest.fixture
def planner(monkeypatch: pytest.MonkeyPatch) -> Mock:
    counted = Mock(wraps=vars(shapes)["make_plans"])
    monkeypatch.setattr(shapes, "make_plans", counted)
    return counted


def examined(shop: Shop, spec: dict[str, Any]) -> int:
    found = shop.run(shop.client.explain(USERS, {"find": "users", "filter": spec}, executes=True))
    return int(found["executionStats"]["totalDocsExamined"])


def condition(source: Random, operators: tuple[str, ...], pool: list[Any]) -> Any:
    if not operators:
        return source.choice([*pool * 4, None, pool[:2], Regex("^a")])
    return {name: source.choices(pool, k=2) if name == "$in" else source.choice(pool) for name in operators}


@pytest.mark.parametrize("seed", range(len(POOLS)))
def test_cached_and_new_plans_give_equal_results(seed: int, planner: Mock) -> None:
    source, shop, pool = Random(seed), Shop(), POOLS[seed % len(POOLS)]
    shop.run(shop.client.create_indexes(USERS, [INDEXES[0], *source.sample(INDEXES[1:], 2)]))
    shop.insert(
        *[{"_id": n, **{path: source.choice(pool) for path in source.sample("abc", 2 + n % 2)}} for n in range(16)]
    )
    warm, hits = shop.client, 0
    for turn in range(10):
        shape = {path: source.choice(OPERATORS) for path in source.choice(["a", "a", "b", "ab", "ac"])}
        sort = source.choice([{}, {"b": -1, "_id": 1}, {"a": 1, "b": -1, "_id": 1}])
        options: dict[str, Any] = {"sort": sort, "limit": source.choice([0, 3]) if sort else 0}
        for draw in range(6):
            shop.client = shop.new_client()
            if (turn, draw) == (5, 3):
                shop.insert({"_id": 99, "a": pool[:3], "b": pool[0]})
            if (turn, draw) == (8, 3):
                shop.run(shop.client.drop_indexes(USERS, INDEXES[0]["key"]))
            spec = {path: condition(source, operators, pool) for path, operators in shape.items()}
            expected, count = ids_of(shop.find(spec, **options)), sum(map(compile_filter(spec).matches, shop.find()))
            shop.client, before = warm, planner.call_count
            found = ids_of(shop.find(spec, **options))
            hits += planner.call_count == before
            assert found == expected if sort else sorted(found) == sorted(expected), spec
            assert shop.run(warm.count(USERS, spec)) == count, spec
    assert hits


def test_a_shape_is_planned_once_and_the_cache_is_bounded(planner: Mock, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "CACHED_PLANS", 2)
    shop = shop_with([{"_id": n, "user": n % 3, "at": n} for n in range(9)], {"user": 1, "at": -1})
    for user in range(3):
        assert ids_of(shop.find({"user": user, "at": {"$lt": user + 6}}, sort={"at": -1}, limit=1)) == [user + 3]
    assert planner.call_count == 1
    for path in "abc":
        shop.find({"user": 1, path: 1})
    assert len(shop.client._state.client.plans.shapes) == 2


def test_a_range_of_one_value_does_not_lend_its_order_to_a_wider_one() -> None:
    shop = shop_with([{"_id": n, "a": n % 2, "b": n} for n in range(4)], {"a": 1, "b": 1})
    assert ids_of(shop.find({"a": {"$gte": 0, "$lte": 0}}, sort={"b": 1})) == [0, 2]
    assert ids_of(shop.find({"a": {"$gte": 0, "$lte": 1}}, sort={"b": 1})) == [0, 1, 2, 3]


def test_a_value_outside_a_partial_index_does_not_keep_others_from_it() -> None:
    shop = shop_with([{"_id": n, "a": 0, "b": n} for n in range(9)], {"a": 1})
    shop.run(shop.client.create_indexes(USERS, [{"key": {"a": 1, "b": 1}, "partialFilterExpression": {"b": 5}}]))
    assert [examined(shop, {"a": 0, "b": b}) for b in (1, 5, 1)] == [9, 1, 9]


def test_a_frequent_value_does_not_keep_the_index_of_a_rare_one(planner: Mock) -> None:
    shop = shop_with([{"_id": n, "a": int(n == 1), "b": int(n == 2)} for n in range(600)], {"a": 1}, {"b": 1})
    for a in (1, 0, 1):
        assert examined(shop, {"a": a, "b": 1 - a}) < 300
    assert planner.call_count == 1


def test_threads_share_full_caches(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("CACHED_PLANS", "CACHED_LOOKUPS", "CACHED_DOCUMENT_BYTES"):
        monkeypatch.setattr(limits, name, 4)
    state = Shop().client._state

    def learn(_: int) -> None:
        for number in range(5_000):
            key = b"%d" % (number % 9)
            state.client.plans.learn_shape(key, ())
            state.rows.entries.learn((key, key), [key])
            state.rows.documents.add(key, Row(number, b""))

    interval_s = sys.getswitchinterval()
    sys.setswitchinterval(1e-6)
    try:
        with ThreadPoolExecutor(4) as threads:
            list(threads.map(learn, range(4)))
    finally:
        sys.setswitchinterval(interval_s)
    assert len(state.client.plans.shapes) <= 4
