"""The normal form of a filter matches the same documents, and planning from it changes no result."""

from random import Random
from typing import Any

import pytest
from bson import Decimal128, MaxKey, MinKey, Regex

from tests.documents.store.shop import USERS, Shop
from tests.documents.store.stepping import all_of
from zkv.documents.errors import DocumentError
from zkv.documents.query import compile_filter
from zkv.documents.query.normal_form import normal_form

VALUES: list[Any] = [
    *(None, 0, 1, 1.0, 2, Decimal128("1.5"), float("nan"), "", "a", True, b"a", MinKey(), MaxKey(), {}),
    *([], [1], [None], [[1]], [0, 2], {"x": 1}, {"x": None}, {"x": [1]}, [{"x": 1}], [{"x": 0}, {}]),
]
DOCUMENTS = [{"_id": -1}, *({"_id": n, "a": value} for n, value in enumerate([*VALUES, Regex("a")]))]
COMPARISONS = ("$eq", "$eq", "$ne", "$gt", "$gte", "$lt", "$lte")
PATHS = ("a", "a", "a", "a.x", "a.0", "_id")


def random_expression(source: Random, depth: int) -> Any:
    if depth and source.random() < 0.6:
        parts = [random_expression(source, depth - 1) for _ in range(source.randrange(3))]
        joined = {source.choice(("$and", "$or")): parts}
        return source.choice((joined, joined, {"$not": joined}))
    field = "$" + source.choice(PATHS)
    low, high = source.sample([*({"$literal": one} for one in VALUES), "$$one", "$$REMOVE", Regex("a")], 2)
    compared = {source.choice(COMPARISONS): source.sample([field, low], 2)}
    between = {"$and": [{"$gte": [field, low]}, {"$lte": [field, source.choice((high, 2))]}]}
    is_missing = {"$eq": [{"$type": field}, "missing"]}
    return source.choice([compared, compared, between, {"$in": [field, [low, high]]}, is_missing, field, low])


def random_filter(source: Random, depth: int) -> dict[str, Any]:
    if depth and source.random() < 0.6:
        parts = [random_filter(source, depth - 1) for _ in range(source.randint(1, 2))]
        return {source.choice(("$and", "$or", "$nor")): parts}
    if source.random() < 0.6:
        return {"$expr": random_expression(source, 2)}
    value = source.choice(VALUES)
    conditions = [value, Regex("a"), {source.choice(COMPARISONS): value}, {source.choice(("$in", "$nin")): [value]}]
    return {source.choice(PATHS): source.choice(conditions)}


@pytest.mark.parametrize("draws", [50, pytest.param(2_000, marks=pytest.mark.slow)])
@pytest.mark.parametrize("options", [{}, {"sparse": True}, {"partialFilterExpression": {"a": {"$gte": 1}}}])
def test_random_filters_keep_their_matches(options: dict[str, Any], draws: int) -> None:
    source, shop, let = Random(str(options)), Shop(), {"one": 1}
    shop.run(shop.client.create_indexes(USERS, [{"key": {path: 1}, **options} for path in ("a", "a.x")]))
    shop.insert(*DOCUMENTS)
    for _ in range(draws):
        spec = random_filter(source, 3)
        given, normal = compile_filter(spec, let), compile_filter(normal_form(spec, let), let)
        expected = [one["_id"] for one in DOCUMENTS if given.matches(one)]
        assert [one["_id"] for one in DOCUMENTS if normal.matches(one)] == expected, spec
        assert sorted(one["_id"] for one in shop.find(spec, let=let)) == expected, spec
        piped = shop.run(all_of(shop.client.aggregate(USERS, [{"$match": spec}], let=let)))
        assert sorted(one["_id"] for one in piped) == expected, spec


def indexed(*values: Any, **options: Any) -> Shop:
    shop = Shop()
    shop.run(shop.client.create_indexes(USERS, [{"key": {"a": 1}, **options}]))
    shop.insert(*({"_id": number, "a": value} for number, value in enumerate(values)))
    return shop


def test_an_array_of_one_element_is_not_that_element() -> None:
    shop = indexed(1, [1])
    assert shop.find({"$expr": {"$gt": ["$a", 5]}}) == [{"_id": 1, "a": [1]}]
    assert shop.run(shop.client.count(USERS, {"$expr": {"$eq": ["$a", 1]}})) == 1


def test_a_constant_fails_only_if_a_document_reaches_it() -> None:
    spec = {"$expr": {"$or": [{"$eq": ["$a", 1]}, {"$eq": ["$a", {"$divide": [1, "$$zero"]}]}]}}
    assert len(indexed(1).find(spec, let={"zero": 0})) == 1
    with pytest.raises(DocumentError, match="zero"):
        indexed(2).find(spec, let={"zero": 0})


def test_each_document_gets_its_own_random_number() -> None:
    assert 0 < len(indexed(*range(40)).find({"$expr": {"$lt": [{"$rand": {}}, 0.5]}})) < 40


def test_constants_and_indexes_follow_the_collation() -> None:
    collation = {"locale": "en", "strength": 2}
    shop = indexed("a", "A", "b", collation=collation)
    command = {"find": "users", "filter": {"$expr": {"$and": [{"$eq": ["x", "X"]}, {"$eq": ["$a", "a"]}]}}}
    found = shop.run(shop.client.with_collation(collation).explain(USERS, command, executes=True))["executionStats"]
    assert (found["nReturned"], found["totalDocsExamined"]) == (2, 2)


def test_the_original_spelling_decides_upserts_and_positions() -> None:
    shop, doubly_negated = indexed([1, 2]), {"$nor": [{"a": {"$ne": 2}}]}
    assert "writeErrors" in shop.run(shop.client.update(USERS, [{"q": doubly_negated, "u": {"$set": {"a.$": 3}}}]))
    shop.run(shop.client.update(USERS, [{"q": {"_id": 9, **doubly_negated}, "u": {"$set": {"b": 1}}, "upsert": True}]))
    assert shop.find({"_id": 9}) == [{"_id": 9, "b": 1}]


def test_a_pipeline_folds_in_the_default_collation_of_its_collection() -> None:
    shop = Shop()
    shop.run(shop.client.create_collection(USERS, {"collation": {"locale": "en", "strength": 2}}))
    shop.insert({"_id": 1})
    match = {"$match": {"$expr": {"$eq": ["x", "X"]}}}
    join = {"$lookup": {"from": "users", "pipeline": [match], "as": "all"}}
    assert shop.run(all_of(shop.new_client().aggregate(USERS, [match, join]))) == [{"_id": 1, "all": [{"_id": 1}]}]


def test_a_test_for_null_stays_behind_a_group() -> None:
    pipeline = [{"$group": {"_id": "$absent"}}, {"$match": {"$expr": {"$eq": ["$_id", None]}}}]
    shop = indexed(1)
    assert shop.run(all_of(shop.client.aggregate(USERS, pipeline))) == [{"_id": None}]
