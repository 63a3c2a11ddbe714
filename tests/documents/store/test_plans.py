"""Unions, merges, hints and the natural order: what they read, and that they find what a filter and a sort select."""

import random
from typing import Any

import bson
import pytest
from bson import ObjectId

from tests.documents.store.conditions import SHORT, VALUES, random_condition
from tests.documents.store.paused import Paused
from tests.documents.store.shop import USERS, Shop, ids_of, shop_with
from zkv.documents.errors import Code, DocumentError
from zkv.documents.query import compile_filter, compile_sort
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.collection import Index

LONG = ["z" * 2_500 + end for end in "dacb"]
KEYS = [{"a": 1, "c": 1}, {"b": 1, "c": 1}, {"d": -1, "c": 1, "_id": 1}, {"c": -1}, {"b": 1, "d": 1, "c": -1}]


def posts() -> Shop:
    documents = [{"_id": n, "email": n, "name": -n, "at": n, "tags": ["all", n % 7], "kind": n % 3} for n in range(300)]
    return shop_with(documents, {"email": 1}, {"name": 1}, {"tags": 1, "at": 1}, {"kind": 1, "at": 1})


def explained(shop: Shop, command: str = "find", **fields: Any) -> tuple[list[str], int]:
    """The names of the stages, and the number of documents that were read."""
    found = shop.run(shop.client.explain(USERS, {command: "users", **fields}, executes=True))
    return names_of(found["queryPlanner"]["winningPlan"]), found["executionStats"]["totalDocsExamined"]


def names_of(stage: dict[str, Any]) -> list[str]:
    inputs = [stage["inputStage"]] if "inputStage" in stage else stage.get("inputStages", [])
    return [stage["stage"], *[name for one in inputs for name in names_of(one)]]


def test_everyday_queries_read_only_their_documents() -> None:
    shop = posts()
    newest = {"sort": {"at": -1}, "limit": 20}
    merged = ["LIMIT", "FETCH", "SORT_MERGE", "IXSCAN", "IXSCAN"]
    either = [{"email": 5}, {"name": -6}, {"name": -5}]
    assert explained(shop, filter={"$or": either}) == (["FETCH", "OR", "IXSCAN", "IXSCAN"], 2)
    assert explained(shop, filter={"$or": [{"email": 5}, {"_id": 6}]}) == (["OR", "IDHACK", "FETCH", "IXSCAN"], 2)
    assert explained(shop, filter={"$or": [{"email": 5}, {"at": 6}]}) == (["COLLSCAN"], 300)
    assert explained(shop, filter={"tags": "all"}, **newest) == (["LIMIT", "FETCH", "IXSCAN"], 20)
    assert explained(shop, filter={"tags": "all", "at": {"$lt": 99}}, **newest) == (["LIMIT", "FETCH", "IXSCAN"], 20)
    assert explained(shop, filter={"kind": {"$in": [0, 1]}}, **newest) == (merged, 20)
    assert explained(shop, filter={"$or": [{"kind": 0}, {"tags": 1}]}, **newest) == (merged, 20)


def test_an_array_is_sorted_by_an_element_that_the_filter_excludes() -> None:
    shop = shop_with([{"_id": 1, "a": [1, 2], "at": 5}, {"_id": 2, "a": 1, "at": [0, 9]}], {"a": 1, "at": 1})
    assert ids_of(shop.find({"a": 1, "at": {"$gt": 3}}, sort={"at": 1})) == [2, 1]


def store_no_array_places(monkeypatch: pytest.MonkeyPatch) -> None:
    """New indexes are stored as release 0.2.0 has done it."""
    replace = Index._replace
    monkeypatch.setattr(Index, "_replace", lambda index, **fields: replace(index, **fields | {"array_places": None}))


def test_in_an_old_index_any_field_can_have_an_array(monkeypatch: pytest.MonkeyPatch) -> None:
    shop = Shop()
    store_no_array_places(monkeypatch)
    shop.run(shop.client.create_indexes(USERS, [{"key": {"tags": 1, "at": 1}}]))
    shop.insert({"tags": [1, 2], "at": 1})
    assert "SORT" not in explained(shop, filter={"tags": 1}, sort={"at": 1})[0]
    assert "SORT" in explained(shop, filter={"tags": 1, "at": {"$gt": 0}}, sort={"at": 1})[0]


@pytest.mark.parametrize("direction", [1, -1])
def test_an_index_with_long_values_still_sorts(direction: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "FIRST_PAGE_ROWS", 1)
    titles = ["b", *LONG, "zz", "{"]
    shop = shop_with([{"title": title} for title in titles], {"title": 1})
    query: dict[str, Any] = {"filter": {"title": {"$gt": "a"}}, "sort": {"title": direction}}
    assert explained(shop, **query)[0] == ["FETCH", "IXSCAN"]
    assert [one["title"] for one in shop.find(batch=1, **query)] == sorted(titles, reverse=direction < 0)


def test_a_partial_index_is_not_used_for_conditions_that_two_elements_satisfy() -> None:
    shop = shop_with([{"_id": 1, "a": 1, "b": [1, 9]}], {"a": 1}, partialFilterExpression={"b": {"$gte": 100}})
    assert ids_of(shop.find({"a": 1, "b": {"$gt": 5, "$lt": 3}})) == [1]


def random_branch(source: random.Random) -> dict[str, Any]:
    name = source.choice(["a", "b", "d", "d", "_id"])
    if name == "_id":
        return {name: source.choice([3, {"$gte": source.randrange(50)}, {"$in": [1, 2]}])}
    branch = {name: source.choice([1, {"$in": source.sample(SHORT, 4)}, random_condition(source)])}
    return branch | ({"c": random_condition(source)} if source.random() < 0.25 else {})


def random_document(source: random.Random, number: int, arrays: str) -> dict[str, Any]:
    values = {"a": SHORT, "b": SHORT, "c": SHORT + LONG, "d": [0, 1, "a"]} | dict.fromkeys(arrays, VALUES)
    return {"_id": number} | {name: source.choice(values[name]) for name in values if source.random() < 0.9}


@pytest.mark.slow
@pytest.mark.parametrize(("arrays", "is_sharded", "is_old"), [("ab", 0, 0), ("c", 0, 0), ("a", 0, 1), ("", 1, 0)])
def test_unions_and_merges_find_what_the_filter_selects(
    arrays: str, is_sharded: bool, is_old: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "FIRST_PAGE_ROWS", 3)
    monkeypatch.setattr(limits, "MERGE_PAGE_ROWS", 1)
    source, shop = random.Random(arrays), Shop()
    if is_old:
        store_no_array_places(monkeypatch)
    documents = [random_document(source, number, arrays) for number in range(50)]
    shop.run(shop.client.create_collection(USERS, is_sharded=is_sharded))
    shop.insert(*documents[:25])
    shop.run(shop.client.create_indexes(USERS, [{"key": key} for key in KEYS]))
    shop.insert(*documents[25:])
    for _ in range(30 if is_sharded else 120):
        branches = [random_branch(source) for _ in range(source.randrange(1, 4))]
        spec = {"$or": branches} if len(branches) > 1 else branches[0]
        sort = dict.fromkeys(source.choice([[], ["c"], ["c", "_id"], ["d", "c"], ["a"]]), source.choice([1, -1]))
        expected = list(filter(compile_filter(spec).matches, documents))
        found = shop.find(spec, sort=sort, batch=4)
        assert sorted(ids_of(found)) == ids_of(expected), (spec, sort)
        if sort:
            keys = list(map(compile_sort(sort), found))
            assert keys == sorted(keys), (spec, sort)
        assert shop.run(shop.client.count(USERS, spec)) == len(expected), spec
        assert shop.run(shop.client.count(USERS, spec, 2, 5)) == len(expected[2:7]), spec


@pytest.mark.parametrize("sort", [{}, {"c": 1}])
def test_a_document_that_moves_between_branches_comes_once(sort: dict[str, int]) -> None:
    shop = shop_with([{"_id": n, "a": n % 2, "b": 1 - n % 2, "c": n} for n in range(40)], *KEYS[:2])
    cursor = shop.run(shop.client.find(USERS, filter={"$or": [{"a": 1}, {"b": 1}]}, sort=sort))
    found: list[int] = []
    while not cursor.is_exhausted:
        batch = ids_of([bson.decode(content) for content in shop.run(cursor.next_batch(3))])
        moved = {"q": {"_id": {"$in": batch}}, "u": {"$set": {"a": 0, "b": 1}, "$inc": {"c": 100}}, "multi": True}
        shop.run(shop.client.update(USERS, [moved]))
        found += batch
    assert sorted(found) == list(range(40))


def test_a_hint_of_a_sparse_index_gives_only_its_documents() -> None:
    shop = shop_with([{"_id": 1, "n": 1}, {"_id": 2, "n": 2}, {"_id": 3}], {"n": 1}, sparse=True)
    assert ids_of(shop.find(hint="n_1")) == [1, 2]
    assert shop.find({"_id": 3}, hint="n_1") == []
    assert shop.run(shop.client.count(USERS, hint={"n": 1})) == 2
    assert shop.run(shop.client.distinct(USERS, "_id", hint="n_1")) == [1, 2]
    assert len(shop.run(shop.run(shop.client.aggregate(USERS, [], hint="n_1")).next_batch(9))) == 2
    assert shop.run(shop.client.delete(USERS, [{"q": {"_id": 3}, "limit": 1, "hint": "n_1"}]))["n"] == 0


def test_a_hint_can_name_the_hashed_id_for_which_no_index_is_stored() -> None:
    shop = shop_with([{"_id": 1}, {"_id": 2}], {"_id": "hashed"})
    assert ids_of(shop.find(hint={"_id": "hashed"})) == [1, 2]


def test_a_hint_of_several_indexes_is_refused_with_their_names() -> None:
    shop = shop_with([{"_id": 1, "a": 1}, {"_id": 2}], {"a": 1}, sparse=True)
    shop.run(shop.client.create_indexes(USERS, [{"key": {"a": 1}, "name": "p", "partialFilterExpression": {"b": 1}}]))
    with pytest.raises(DocumentError, match="names: a_1, p"):
        shop.find(hint={"a": 1})


@pytest.mark.parametrize("hint", ["none", {"a": 1}, {"a": -1, "b": 1}])
def test_a_hint_without_an_index_is_refused(hint: Any) -> None:
    shop = shop_with([{"_id": 1}], {"a": 1, "b": 1})
    with pytest.raises(DocumentError) as refusal:
        shop.find({"_id": 1}, hint=hint)
    assert refusal.value.code == Code.BadValue


def test_the_natural_order_is_that_of_rising_ids_or_of_the_writes() -> None:
    shop = Shop()
    ids = [1, 2, "m", "z", "a", ObjectId(bytes(12))]
    for one in ids:
        shop.insert({"_id": one})
    assert ids_of(shop.find(sort={"$natural": 1}, batch=2)) == ids
    assert ids_of(shop.find(sort={"$natural": -1})) == ids_of(shop.find(hint={"$natural": -1})) == ids[::-1]


@pytest.mark.parametrize("ids", [[1, 2, 3], [2, 1, 3]])
def test_an_update_moves_no_number_in_the_natural_order(ids: list[int]) -> None:
    shop = Shop()
    shop.insert(*({"_id": one} for one in ids))
    before = ids_of(shop.find(sort={"$natural": -1}))
    shop.run(shop.client.update(USERS, [{"q": {"_id": 1}, "u": {"a": 1}}]))
    assert ids_of(shop.find(sort={"$natural": -1})) == before == [3, 2, 1]


@pytest.mark.rule(43)
def test_an_index_build_notices_an_update_before_any_of_its_requests(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "BUILD_PAGE_ROWS", 2)
    for requests in range(100):
        shop = Shop()
        shop.insert(*({"_id": number, "a": number} for number in range(8)))
        build = Paused(shop, shop.new_client().create_indexes(USERS, [{"key": {"a": 1}}])).advance(requests)
        if build.request is None:
            break
        shop.run(shop.client.update(USERS, [{"q": {}, "u": {"$inc": {"a": 100}}, "multi": True}]))
        build.finish()
        assert shop.run(shop.client.count(USERS, {"a": {"$lt": 100}}, hint="a_1")) == 0, requests
        assert shop.run(shop.client.count(USERS, {"a": {"$gte": 100}}, hint="a_1")) == 8, requests
    assert 10 < requests < 99
