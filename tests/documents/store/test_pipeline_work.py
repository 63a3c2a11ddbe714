"""Joins and moved stages read few rows, and have the results of a pipeline that nothing optimizes."""

import random
from typing import Any
from unittest import mock

import bson
import pytest

from tests.documents.store.shop import USERS, Shop, shop_with
from zkv.documents import limits
from zkv.documents.errors import DocumentError
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.reading.intercepted_requests import with_requests
from zkv.documents.store.reading.plan_choice import PlanChoice
from zkv.documents.store.reading.query_execution import Matches

Document = dict[str, Any]
POSTS = Namespace("shop", "posts")
BARRIER = {"$replaceWith": "$$ROOT"}  # no stage moves past it
OWN = {"$eq": ["$user", "$$user"]}
NEWEST: list[Document] = [{"$sort": {"at": -1}}, {"$limit": 1}]


def aggregated(shop: Shop, source: Namespace, stages: list[Document]) -> list[Document]:
    cursor = shop.run(shop.client.aggregate(source, stages))
    found = []
    while not cursor.is_exhausted:
        found += shop.run(cursor.next_batch(100))
    return list(map(bson.decode, found))


def unoptimized(stages: list[Document]) -> list[Document]:
    result: list[Document] = []
    for stage in stages:
        if "$lookup" in stage:
            stage = {"$lookup": {**stage["$lookup"], "pipeline": unoptimized(stage["$lookup"].get("pipeline", []))}}
        result += [BARRIER, stage]
    return result


def joined(*stages: Document, **options: Any) -> Document:
    let = {"user": "$_id", "site": "$site", "text": "$text"}
    return {"$lookup": {"from": "posts", "let": let, "pipeline": list(stages), "as": "posts", **options}}


def where(*expressions: Any) -> Document:
    return {"$match": {"$expr": {"$and": list(expressions)}}}


@pytest.fixture(scope="module")
def shop() -> Shop:
    """Two of 20 authors are users. Each author has 25 posts."""
    shop = Shop()
    shop.insert(*({"_id": n, "site": n % 2, "text": str(n)} for n in range(2)))
    keys = [{"user": 1, "at": -1}, {"site": 1, "seat": 1}, {"at": 1}]
    shop.run(shop.client.create_indexes(POSTS, [{"key": key} for key in keys]))
    posts = [{"_id": n, "user": n % 20, "site": n % 2, "seat": n // 10, "at": n, "plain": n} for n in range(500)]
    shop.run(shop.client.insert(POSTS, posts))
    return shop


@pytest.fixture
def read(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """The number of documents in each page that a query has read."""
    pages: list[int] = []
    monkeypatch.setattr(Matches, "_count_read", lambda _, documents: pages.append(documents))
    return pages


BY_ID = {"$sort": {"_id": 1}}
WORK: dict[str, tuple[Namespace, list[Document], int]] = {
    "within $and": (USERS, [joined({"$match": {"$and": [{"$expr": OWN}, {"plain": {"$gt": 5}}]}}, BY_ID)], 52),
    "converted": (USERS, [joined(where({"$eq": [{"$toInt": "$$text"}, "$user"]}), BY_ID)], 52),
    "two equalities": (USERS, [joined(where({"$eq": ["$site", "$$site"]}, {"$eq": ["$seat", "$$user"]}))], 12),
    "list": (USERS, [joined(where({"$in": ["$at", ["$$user", 7]]}))], 5),
    "range": (USERS, [joined(where({"$gte": ["$at", "$$user"]}, {"$lt": ["$at", {"$add": ["$$user", 3]}]}))], 60),
    "newest": (USERS, [joined(where(OWN), {"$project": {"at": 1}}, *NEWEST)], 30),
    "newest by fields": (USERS, [joined(*NEWEST, localField="_id", foreignField="user")], 30),
    "no index": (USERS, [joined(where({"$eq": ["$plain", "$$user"]}), *NEWEST)], 502),
    "joined field": (USERS, [joined(where(OWN)), {"$unwind": "$posts"}, {"$match": {"posts.at": 21}}], 3),
    "renamed": (POSTS, [{"$project": {"time": "$at"}}, {"$match": {"time": 7}}], 1),
    "union": (POSTS, [{"$unionWith": "posts"}, {"$match": {"at": 7}}], 2),
    "group": (POSTS, [{"$group": {"_id": "$user", "n": {"$sum": 1}}}, {"$match": {"_id": 7}}], 25),
    "$or": (POSTS, [{"$set": {"new": 1}}, {"$match": {"$or": [{"at": 7}, {"_id": 9}], "new": 1}}, BY_ID], 2),
    "page": (POSTS, [{"$addFields": {"at": "$at"}}, *NEWEST], 1),
}


@pytest.mark.parametrize("name", WORK)
def test_pipeline_reads_few_documents(shop: Shop, read: list[int], name: str) -> None:
    source, stages, most = WORK[name]
    found = aggregated(shop, source, stages)
    assert 0 < sum(read) <= most
    assert found == aggregated(shop, source, unoptimized(stages))


def test_join_raises_the_error_of_its_value_unless_a_condition_prevents_it(shop: Shop) -> None:
    failing = {"$eq": ["$at", {"$divide": [4, "$$user"]}]}
    with pytest.raises(DocumentError, match="zero"):
        aggregated(shop, USERS, [joined(where(failing))])
    found = aggregated(shop, USERS, [joined(where({"$ne": ["$$user", 0]}, failing))])
    assert [len(one["posts"]) for one in found] == [0, 1]


def test_condition_that_can_fail_stays_behind_what_protects_it(shop: Shop) -> None:
    stages: list[Document] = [{"$set": {"n": {"$abs": "$_id"}}}, {"$match": {"n": 1}}, where({"$divide": [1, "$_id"]})]
    assert [one["_id"] for one in aggregated(shop, USERS, stages)] == [1]


@pytest.mark.parametrize("kind", ["plain", "sharded", "view", "collation", "transaction"])
def test_queries_of_single_documents_run_together(kind: str, read: list[int], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("zkv.documents.aggregation.lookups.QUERY_DOCUMENTS", 0)
    shop, collation = Shop(), {"collation": {"locale": "en", "strength": 2}} if kind == "collation" else {}
    source, field = (Namespace("shop", "stored"), "author") if kind == "view" else (POSTS, "user")
    shop.run(shop.client.create_collection(USERS, collation))
    if kind == "sharded":
        shop.run(shop.client.shard_collection(POSTS, {"user": 1}))
    if kind == "view":
        shop.run(
            shop.client.create_collection(POSTS, {"viewOn": "stored", "pipeline": [{"$set": {"user": "$author"}}]})
        )
    shop.insert(*({"_id": f"U{n:02}" if collation else f"u{n:02}"} for n in range(16)))
    shop.run(shop.client.create_indexes(source, [{"key": {field: 1, "at": -1}, **collation}]))
    shop.run(shop.client.insert(source, [{field: f"u{n % 16:02}", "at": n} for n in range(144)]))
    if kind == "transaction":
        transaction = shop.client.begin_transaction()
        shop.client = transaction.store
        monkeypatch.setattr(shop, "run", lambda steps: shop.memory.run(transaction.within(steps)))
    shop.run(shop.client.insert(source, [{field: "u00", "at": 999}]))
    trips: list[object] = []
    run = shop.run
    monkeypatch.setattr(shop, "run", lambda steps: run(with_requests(steps, lambda one: trips.append(one) or one)))
    found = aggregated(shop, USERS, [joined(where(OWN), *NEWEST)])
    assert [one["posts"][0]["at"] for one in found] == [999, *range(129, 144)]
    assert sum(read) < 144
    assert kind == "transaction" or len(trips) < 16


@pytest.mark.parametrize(("seats", "queries"), [(1, 1), (40, 5)])
def test_join_by_two_keys_uses_the_first_alone_unless_that_finds_much(
    read: list[int], seats: int, queries: int
) -> None:
    shop = Shop()
    shop.insert(*({"_id": n, "site": n} for n in range(4)))
    shop.run(shop.client.create_indexes(POSTS, [{"key": {"site": 1, "user": 1}}]))
    shop.run(shop.client.insert(POSTS, [{"site": n, "user": n + seat} for n in range(4) for seat in range(seats)]))
    found = aggregated(shop, USERS, [joined(where({"$eq": ["$site", "$$site"]}, OWN))])
    assert [[post["user"] for post in one["posts"]] for one in found] == [[0], [1], [2], [3]]
    assert len(read) == 1 + queries


def test_array_does_not_take_the_place_of_a_match() -> None:
    shop = Shop()
    shop.insert({"_id": 1})
    shop.run(shop.client.create_indexes(POSTS, [{"key": {"user": 1, "at": -1}}]))
    shop.run(shop.client.insert(POSTS, [{"user": 1, "at": 1}, {"user": [1], "at": 2}]))
    (user,) = aggregated(shop, USERS, [joined(where(OWN), *NEWEST)])
    assert [post["at"] for post in user["posts"]] == [1]


VALUES: list[Any] = [1, 1, 1, 1.0, 2, 2, "x", None, {"b": 1}, ..., [1], [1, 2], [], [{"b": 1}]]


def drawn_condition(draw: random.Random) -> Document:
    path, value = draw.choice(["a", "b", "c", "a.b", "_id", "posts.a"]), draw.choice([1, 2, "x", None])
    tests = [value, {"$ne": value}, {"$gte": value}, {"$exists": True}, {"$type": "double"}]
    expression = {"$expr": {draw.choice(["$eq", "$lt", "$ne"]): [f"${path}", value]}}
    return draw.choice([{path: draw.choice(tests)}, expression, {"$or": [expression, {"b": 2}]}])


def drawn_stages(draw: random.Random) -> list[Document]:
    field, other = (f"${draw.choice(['a', 'b', 'a.b'])}" for _ in range(2))
    compared = [{"$eq": [field, "$$a"]}, {"$eq": ["$$b", other]}, {"$in": [field, ["$$a", 2]]}, {"$lt": ["$b", "$$b"]}]
    page = draw.choice([[], [{"$limit": 1}], [{"$skip": 1}, {"$limit": 2}]])
    fields = draw.choice([{}, {}, {"localField": "a", "foreignField": other[1:]}])
    inner = [where(*draw.sample(compared, draw.randrange(3))), {"$sort": {"at": -1}}, *page]
    join = joined(*inner, let={"a": "$a", "b": "$b"}, **fields)
    end = {draw.choice(["$first", "$last"]): "$at"}
    choices: list[list[Document]] = [
        [join],
        [join, {"$unwind": {"path": "$posts", "preserveNullAndEmptyArrays": draw.random() < 0.3}}],
        [{"$project": {"c": field, "a": other, "b": 1}}],
        [{"$set": {"b": field}}, {"$sort": {"at": -1}}, *page],
        [{"$unset": field[1:]}, {"$unionWith": "users"}],
        [{"$unwind": field}],
        [{"$sort": {"at": 1}}, {"$group": {"_id": field, "c": {"$sum": 1}}}],
        [
            {"$sort": {"at": draw.choice([1, -1])}},
            {"$group": {"_id": draw.choice([field, {"a": "$a", "b": "$b"}]), "c": end}},
            {"$unset": "_id"},
        ],
    ]
    return [*draw.choice(choices), *({"$match": drawn_condition(draw)} for _ in range(draw.randrange(3)))]


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(1, 7))])
def test_drawn_pipelines_keep_their_results(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("zkv.documents.aggregation.lookups.QUERY_DOCUMENTS", 1)
    shop, draw = Shop(), random.Random(seed)
    values = VALUES[:10] if seed % 2 else VALUES
    for source, count in ((USERS, 20 if seed else 8), (POSTS, 40)):
        keys = [{"a": 1, "at": 1}, {"a.b": 1, "at": -1}, {"at": 1}, {"a": 1, "b": 1, "at": 1} if seed % 2 else {"b": 1}]
        shop.run(shop.client.create_indexes(source, [{"key": key} for key in keys]))
        rows = [{"_id": n, "at": n * 7 % 41, "a": draw.choice(values), "b": draw.choice(values)} for n in range(count)]
        shop.run(shop.client.insert(source, [{k: v for k, v in row.items() if v is not ...} for row in rows]))
    for number in range(60 if seed else 20):
        stages = drawn_stages(draw)
        expected = sorted(map(bson.encode, aggregated(shop, USERS, unoptimized(stages))))
        with monkeypatch.context() as patch:
            patch.setattr(limits, "SPILL_BYTES", limits.SPILL_BYTES if number % 4 else 5_000)
            assert sorted(map(bson.encode, aggregated(shop, USERS, stages))) == expected, stages


@pytest.mark.parametrize("order", [[], [{"$sort": {"plain": -1}}]])
def test_documents_with_equal_values_share_their_reads(shop: Shop, read: list[int], order: list[Document]) -> None:
    others = where(OWN, {"$ne": ["$_id", "$$id"]})
    stages = [{"$limit": 112}, joined(others, *order, {"$limit": 2}, let={"user": "$user", "id": "$_id"})]
    assert [len(one["posts"]) for one in aggregated(shop, POSTS, stages)] == [2] * 112
    assert len(read) < 80


def test_condition_in_a_branch_prevents_the_error_of_its_expression(shop: Shop) -> None:
    branch = {"$expr": {"$divide": [1, "$_id"]}, "_id": {"$ne": 0}}
    stages: list[Document] = [BARRIER, {"$match": {"$or": [branch, {"site": 9}]}}]
    assert [one["_id"] for one in aggregated(shop, USERS, stages)] == [1]


@pytest.mark.parametrize(("field", "examined"), [("at", 2), ("plain", 500)])
def test_explain_counts_what_a_join_reads(shop: Shop, field: str, examined: int) -> None:
    command = {"aggregate": "users", "pipeline": [joined(localField="_id", foreignField=field)]}
    assert shop.run(shop.client.explain(USERS, command, executes=True))["stages"][-1]["totalDocsExamined"] == examined


def test_join_without_equalities_keeps_the_collection_that_it_has_read(shop: Shop, read: list[int]) -> None:
    earlier = joined(where({"$lte": ["$at", "$$user"]}), {"$limit": 1})
    totals = []
    for outer in (20, 60):  # a batch that is too small to read all posts, then one that is large enough, then a third
        read.clear()
        stages = [{"$match": {"_id": {"$in": [0, *range(400, 400 + outer)]}}}, earlier]
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr("zkv.documents.aggregation.stages.joining._FIRST_BATCH", 8)
            assert all(len(one["posts"]) == 1 for one in aggregated(shop, POSTS, stages))
        totals.append(sum(read))
    assert totals[1] - totals[0] < 100


@pytest.mark.parametrize(("page", "plans"), [([], 3), (NEWEST, 2)])
def test_join_of_one_document_plans_each_query_once(shop: Shop, page: list[Document], plans: int) -> None:
    inner = joined(where(OWN, {"$lt": ["$at", {"$add": ["$$user", 5]}]}), *page)
    with mock.patch.object(PlanChoice, "plans_for", autospec=True, side_effect=PlanChoice.plans_for) as planned:
        [user] = aggregated(shop, USERS, [{"$match": {"_id": 1}}, inner])
    assert ([one["at"] for one in user["posts"]], planned.call_count) == ([1], plans)


def test_join_plans_again_if_its_index_was_dropped() -> None:
    shop = shop_with([{"_id": 1}], {"site": 1})
    shop.run(shop.client.create_indexes(POSTS, [{"key": {"user": 1, "at": 1}}]))
    shop.run(shop.client.insert(POSTS, [{"user": 1, "at": n} for n in range(3)]))
    shop.run(shop.new_client().drop_indexes(POSTS, "*"))
    [user] = aggregated(shop, USERS, [joined(where(OWN, {"$lt": ["$at", "$$user"]}))])
    assert [one["at"] for one in user["posts"]] == [0]


def test_graph_refuses_an_operator_as_its_field(shop: Shop) -> None:
    graph = {"from": "posts", "startWith": list(range(20)), "connectFromField": "at", "as": "posts"}
    with pytest.raises(DocumentError):
        aggregated(shop, USERS, [{"$graphLookup": {**graph, "connectToField": "$expr"}}])
