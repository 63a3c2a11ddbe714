"""Indexes give the same answers as a scan of all documents, with fewer reads."""

import random
from typing import Any

import pytest

from tests.documents.store.conditions import PLAIN, SHORT, VALUES, random_condition
from tests.documents.store.shop import USERS, Shop
from zkv.documents.errors import DocumentError
from zkv.documents.store.planning.min_max import Bounds

INDEXES: list[dict[str, Any]] = [
    {"key": {"a": 1}},
    {"key": {"a": -1, "b": 1}},
    {"key": {"b": 1, "a": 1, "c": -1}},
    {"key": {"a.c": 1, "a.d": 1}, "sparse": True},
    {"key": {"c": 1}, "partialFilterExpression": {"b": {"$gte": 1}}},
    {"key": {"b": 1}, "sparse": True},
]


def random_document(source: random.Random, number: int, *, has_arrays: bool) -> dict[str, Any]:
    """Only `a` has arrays: an index cannot have two. Without them, an index has the order of a sort."""
    values = {"a": VALUES if has_arrays else SHORT, "b": SHORT, "c": PLAIN if has_arrays else SHORT}
    return {"_id": number} | {name: source.choice(values[name]) for name in "abc" if source.random() < 0.8}


def random_filter(source: random.Random) -> dict[str, Any]:
    names = source.sample(["a", "b", "c", "a.c", "a.d", "_id"], source.randrange(1, 4))
    return {name: source.choice([3, {"$gte": 30}]) if name == "_id" else random_condition(source) for name in names}


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_indexes_find_what_a_scan_finds(seed: int) -> None:
    source = random.Random(seed)
    plain, indexed = Shop(), Shop()
    documents = [random_document(source, number, has_arrays=seed % 2 > 0) for number in range(60)]
    plain.insert(*documents)
    indexed.run(indexed.client.create_collection(USERS, is_sharded=seed == 2))
    indexed.insert(*documents[:30])
    indexed.run(indexed.client.create_indexes(USERS, INDEXES))
    for document in documents[30:]:
        indexed.insert(document)
    for _ in range(100):
        spec = random_filter(source)
        sort = {name: source.choice([1, -1]) for name in source.sample(["a", "b", "c"], source.randrange(3))}
        hint = source.choice([None, None, "_id_", "a_1", "a_-1_b_1", "b_1_a_1_c_-1"])
        found = indexed.find(spec, sort=sort and {**sort, "_id": 1}, batch=7, hint=hint)
        expected = plain.find(spec, sort=sort and {**sort, "_id": 1})
        if not sort:
            found.sort(key=lambda one: one["_id"])
        assert found == expected, (spec, sort, hint)
        assert indexed.run(indexed.client.count(USERS, spec)) == len(expected), spec


def test_a_query_can_read_a_part_of_an_index() -> None:
    shop = Shop()
    shop.insert(*({"_id": number, "place": number % 5} for number in range(10)))
    shop.run(shop.client.create_indexes(USERS, [{"key": {"place": 1}}, {"key": {"place": -1, "_id": 1}}]))

    def ids(hint: str, low: dict[str, int], high: dict[str, int], **options: object) -> list[int]:
        return [one["_id"] for one in shop.find(hint=Bounds(hint, low, high), **options)]

    assert ids("place_1", {"place": 1}, {"place": 3}) == [1, 6, 2, 7]
    assert ids("place_1", {"place": 3}, {}, filter={"_id": {"$gt": 5}}, sort={"place": -1}) == [9, 8]
    assert ids("place_-1__id_1", {"place": 3, "_id": 8}, {"place": 1, "_id": 6}) == [8, 2, 7, 1]
    assert ids("_id_", {}, {"_id": 3}) == [0, 1, 2]
    for low, high, code in (({"_id": 1}, {}, 51174), ({"place": 2}, {"place": 2}, 51175)):
        with pytest.raises(DocumentError) as refused:
            ids("place_1", low, high)
        assert refused.value.code == code


def test_a_repeated_lookup_needs_one_round_trip_and_sees_each_change() -> None:
    shop = Shop()
    shop.insert(*({"_id": number, "place": number} for number in range(5)))
    shop.run(shop.client.create_indexes(USERS, [{"key": {"place": 1}}]))
    assert shop.find({"place": 3}, limit=1) == [{"_id": 3, "place": 3}]
    before = shop.memory.requests
    assert shop.find({"place": 3}, limit=1) == [{"_id": 3, "place": 3}]
    assert shop.memory.requests == before + 3  # one message with a scan and a read
    other = shop.new_client()
    shop.run(other.update(USERS, [{"q": {"_id": 3}, "u": {"$set": {"place": 4}}}]))
    assert shop.find({"place": 3}) == []
    assert [one["_id"] for one in shop.find({"place": 4})] == [3, 4]
    shop.run(other.delete(USERS, [{"q": {"_id": 3}, "limit": 1}]))
    assert shop.find({"place": 4}) == shop.find({"place": 4}, limit=1) == [{"_id": 4, "place": 4}]
