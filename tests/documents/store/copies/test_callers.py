"""What a caller sees of copies: its own objects and validators, the order of ties, `explain` and the slow query log."""

from contextvars import ContextVar
from typing import Annotated

import pytest
from pydantic import BaseModel, BeforeValidator, Field

from tests.documents.store.copies.items import ALL, ITEMS, Items
from zkv.documents.store.reading import query_execution

FACTOR = ContextVar("factor", default=1)


class Priced(BaseModel):
    id: int = Field(alias="_id")
    n: Annotated[int, BeforeValidator(lambda value: int(value) * FACTOR.get() if isinstance(value, str) else value)]
    tags: list[str] = []


def reason(cursor):
    found = cursor.explain()["copy"]
    assert found["answers"] is ("reason" not in found)
    return found.get("reason")


@pytest.mark.rule(118)
def test_a_validator_sees_the_context_of_each_call():
    def ids():
        return [one.id for one in priced.find({"n": {"$gte": 100}})]

    items = Items()
    items.usual.items.insert_one({"_id": 50, "n": "2"})
    priced = items.copied.collection("items", Priced)
    items.warm(call=ids)
    answered = items.pool.answered
    for factor, expected in ((100, [50]), (1, []), (100, [50])):
        with FACTOR.set(factor):
            assert ids() == expected
    assert items.pool.answered == answered + 3


@pytest.mark.parametrize(
    "tags",
    [
        lambda database: database.items.find({"n": 0}).to_list()[0]["tags"],
        lambda database: database.collection("items", Priced).find({"n": 0}).to_list()[0].tags,
        lambda database: database.items.distinct("inner")[0]["tags"],
        lambda database: database.items.aggregate([{"$sortByCount": "$tags"}]).to_list()[0]["_id"],
    ],
    ids=["dict", "model", "distinct", "group"],
)
def test_results_are_the_callers_own(tags):
    items = Items(1)
    items.usual.items.update_one({"_id": 0}, {"$set": {"tags": ["a"], "inner": {"tags": ["a"]}}})
    items.warm(call=lambda: tags(items.copied).append("changed"))
    assert tags(items.copied) == ["a"]


@pytest.mark.rule(118)
@pytest.mark.parametrize(("index", "expected"), [(None, [0, 1, 2]), (-1, [0, 1, 2]), (1, [9, 8, 7])])
def test_ties_have_the_order_of_the_index_or_else_that_of_the_ids(index, expected):
    def ids(database):
        return [one["_id"] for one in database.items.find().sort("same", -1).limit(3)]

    items = Items()
    if index is not None:
        items.usual.items.create_index([("same", index)])
    items.warm(call=lambda: ids(items.copied))
    assert ids(items.copied) == ids(items.usual) == expected


def test_explain_says_whether_a_copy_would_answer_or_why_not():
    items = Items(is_eager=False)
    own = items.copied.items
    assert "not yet" in reason(own.find(ALL))
    assert reason(items.warm().copied.items.find(ALL)) is None
    assert "no sort" in reason(own.find(ALL).limit(1))
    assert "by id" in reason(own.find({"_id": 1}))
    assert "neither counts" in reason(own.aggregate([{"$group": {"_id": None, "n": {"$first": "$n"}}}]))
    assert "turned off" in reason(Items(bytes_max=0).copied.items.find(ALL))
    assert "copy" not in items.usual.items.find(ALL).explain()


class TestSlowQueryLog:
    @pytest.fixture(autouse=True)
    def few_documents_are_many(self, monkeypatch):
        monkeypatch.setattr(query_execution, "READ_MIN", 100)

    def test_it_leaves_out_a_query_that_a_copy_will_answer(self):
        items = Items(200, is_eager=False)
        assert items.warm(call=lambda: items.copied.items.find({"n": 0}).to_list()).slow == []

    def test_it_says_that_the_collection_is_too_large(self):
        items = Items(200, is_eager=False, bytes_max=1_000)
        for _ in range(30):
            items.copied.items.find({"n": 0}).to_list()
        assert "does not fit" in items.slow[-1].lacks_copy

    def test_it_says_that_the_query_has_no_sort(self):
        items = Items(200, is_eager=False)
        items.copied.items.find_one({"n": 199})
        assert "no sort" in items.slow[-1].lacks_copy

    def test_it_says_that_the_collection_is_capped_and_so_does_explain(self):
        items = Items(is_eager=False)
        items.shop.run(items.store.create_collection(ITEMS._replace(collection="log"), {"capped": True, "size": 10**6}))
        items.add(200, "log")
        for _ in range(2):
            items.copied.log.find({"n": 10}).to_list()
        assert items.slow[-1].lacks_copy == reason(items.copied.log.find(ALL)) == "the collection is capped"

    def test_it_says_that_the_results_need_several_batches(self):
        items = Items(400, is_eager=False)
        cursor = items.shop.run(items.store.find(ITEMS, filter={"n": {"$mod": [200, 0]}}))
        while not cursor.is_exhausted:
            items.shop.run(cursor.next_batch(1))
        assert "one batch" in items.slow[-1].lacks_copy
