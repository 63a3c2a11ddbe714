"""A `$group` that only counts takes equal documents together, or counts entries, and keeps its results."""

import random
from datetime import datetime
from typing import Any

import bson
import pytest
from bson import Binary, Decimal128, Int64, ObjectId

from tests.documents.store.expiring import TTL, date, handles
from tests.documents.store.raw_bson import FIELDS, document, element
from tests.documents.store.shop import USERS, Shop, shop_with
from tests.documents.store.stepping import at_each_step, tiny_pages  # noqa: F401  a fixture
from zkv.documents.aggregation import tallies
from zkv.documents.aggregation.stages import grouping
from zkv.documents.store.layout.requests import Steps

Document = dict[str, Any]
BARRIER = {"$replaceWith": "$$ROOT"}  # the later stages get each document
BY_A: Document = {"$group": {"_id": "$a", "n": {"$sum": 1}}}
GUARDS = [{"key": {path: 1}, "name": path, "partialFilterExpression": {path: {"$type": "array"}}} for path in "ab"]
COLLATION = {"locale": "en", "strength": 2}
USUAL: list[Any] = ["x", "X", "x\0", "", 2, ObjectId(bytes(12)), datetime(2026, 1, 1), b"x", Binary(b"x", 5)]
NUMBERS: list[Any] = [1, 1.0, Int64(1), True, 0, -0.0, False, float("nan"), Decimal128("1.0"), 2**53 + 1, 2.0**53]
ARRAYS: list[Any] = [[], ["x"], ["x", "x"], ["X", None, 2], [["x"]], [{"c": "x"}, {"c": 2}, {}], [{"c": ["x"]}]]
OBJECTS: list[Any] = [None, {}, {"c": "x"}, {"c": ["x", "x"]}, {"c": 2, "d": 1}, bson.DBRef("c", 1)]


def results(client: Any, stages: list[Document]) -> Steps[list[bytes]]:
    cursor = yield from client.aggregate(USERS, stages)
    return list((yield from cursor.next_batch(1_000)))


def drawn_count(draw: random.Random, paths: list[str]) -> Document:
    one, other = draw.choices(paths, k=2)
    if draw.random() < 0.2:
        return {"$sortByCount": one}
    counts = draw.choice([{}, {"n": {"$sum": 1}}, {"n": {"$sum": 1}, "m": {"$count": {}}}, {"n": {"$sum": 1.0}}])
    return {"$group": {"_id": draw.choice([one, one, {"x": one}, {"x": one, "y": other}]), **counts}}


@pytest.mark.parametrize("seed", [*range(3), *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(3, 60))])
def test_tally_gives_the_same_bytes_in_the_same_order(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    draw, shop = random.Random(seed), Shop()
    monkeypatch.setattr(tallies, "_PART_DOCUMENTS", draw.choice([1, 2, 5]))
    monkeypatch.setattr(tallies, "_ROWS_MAX", draw.choice([3, 100]))
    values = [element("a", one) for one in USUAL + NUMBERS + ARRAYS * 3 + OBJECTS * 2] + [b"", *FIELDS.values()]
    values = draw.sample(values, draw.choice([5, 12, 40]))
    contents = [document(element("_id", n), element("b", n % 2), draw.choice(values)) for n in range(50)]
    assert shop.run(shop.client.insert(USERS, contents)) == {"n": 50}
    for _ in range(25):
        options = draw.choice([{}, {}, {"preserveNullAndEmptyArrays": True}, {"includeArrayIndex": "b"}])
        unwind = [{"$unwind": {"path": draw.choice(["$a", "$a", "$a.c", "$b"]), **options}}] * draw.randrange(2)
        stages = [*unwind, drawn_count(draw, ["$a", "$a", "$b", "$a.c", "$a.0"])]
        client = shop.client.with_collation(COLLATION) if draw.random() < 0.2 else shop.client
        assert shop.run(results(client, stages)) == shop.run(results(client, [BARRIER, *stages])), stages


def test_stages_get_each_different_value_once(monkeypatch: pytest.MonkeyPatch) -> None:
    shop, keyed = Shop(), list[Any]()
    shop.insert(*({"_id": n, "a": ["x", "x", f"y{n % 2}"]} for n in range(300)))
    monkeypatch.setattr(grouping, "sort_key", lambda value: keyed.append(value) or value)
    found = map(bson.decode, shop.run(results(shop.client, [{"$unwind": "$a"}, BY_A])))
    assert {one["_id"]: one["n"] for one in found} == {"x": 600, "y0": 150, "y1": 150}
    assert len(keyed) == 3


def examined(shop: Shop, stages: list[Document]) -> int:
    reply = shop.run(shop.client.explain(USERS, {"aggregate": "users", "pipeline": stages}, executes=True))
    return int(reply["stages"][0]["$cursor"]["executionStats"]["totalDocsExamined"])


def indexed(kind: str = "guard") -> Shop:
    shop = Shop()
    if kind == "shard key":
        shop.run(shop.client.shard_collection(USERS, {"a": 1}))
    shop.run(shop.client.create_indexes(USERS, [{"key": {"a": 1, "b": -1}}, *GUARDS[: kind == "guard"]]))
    shop.insert(*({"_id": n, "a": n % 2, "b": n} for n in range(80)))
    return shop


@pytest.mark.parametrize(("kind", "read"), [("guard", 2), ("shard key", 2), ("unknown arrays", 80)])
def test_count_reads_one_document_for_each_value_if_its_field_has_no_arrays(kind: str, read: int) -> None:
    shop = indexed(kind)
    for stages in ([BY_A], [{"$match": {"a": {"$gte": 0}}}, BY_A], [{"$sortByCount": "$a"}]):
        found = map(bson.decode, shop.run(results(shop.client, stages)))
        assert sorted(tuple(one.values()) for one in found) == [(0, 40), (1, 40)]
        assert examined(shop, stages) == read


@pytest.mark.parametrize("change", [{"a": [1]}, {"a": 0}, {"b": [1, 2, 3]}, {"c": 1}])
def test_counted_entries_show_one_moment(change: Document) -> None:
    for shop, running in at_each_step(indexed, lambda shop: results(shop.client, [BY_A])):
        before = sorted(shop.run(results(shop.client, [BARRIER, BY_A])))
        shop.run(shop.new_client().update(USERS, [{"q": {"_id": 79}, "u": {"$set": change}}]))
        assert sorted(running.finish()) in (before, sorted(shop.run(results(shop.client, [BARRIER, BY_A]))))


@pytest.mark.usefixtures("tiny_pages")
@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(1, 40))])
def test_counted_entries_give_the_groups_of_the_documents(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("zkv.documents.store.planning.distinct_plans._GROUP_ENTRIES_MIN", 0)
    draw, shop = random.Random(seed), Shop()
    if seed % 4 == 3:
        shop.run(shop.client.shard_collection(USERS, {"n": draw.choice([1, "hashed"])}))
    special: list[Document] = [{"sparse": True}, {"collation": COLLATION}, {"partialFilterExpression": {"b": 1}}]
    options = draw.choice([{}] * 6 + special) if seed else {}
    keys = [{path: draw.choice([1, -1]) for path in paths} for paths in ("ab", "ban")]
    shop.run(shop.client.create_indexes(USERS, [*({"key": key, **options} for key in keys), *GUARDS]))
    rare = draw.choice([[], [], [], [["x"]], [[]], ["x" * 2_500, "x" * 2_501]]) if seed else []
    values = [*draw.sample(USUAL + NUMBERS, 6), None, {"c": 1}, *rare]

    def drawn(number: int) -> Document:
        fields = {"a": draw.choice(values), "b": draw.choice([1, 1, 2.0, None])}
        return {"_id": number, "n": number, **{name: one for name, one in fields.items() if draw.random() < 0.9}}

    def check(client: Any) -> Steps[None]:
        match = draw.choice([{}, {}, {"b": 1}, {"a": {"$gte": ""}}, {"a": {"$in": [1, "x"]}}, {"a": {"$regex": "x$"}}])
        stages = [{"$match": match}, drawn_count(draw, ["$a", "$a", "$b"]), {"$sort": {"_id": 1}}]
        shown = {"$project": {"_id": 0, "n": 1, "m": 1, "count": 1}}  # any of the equal values can name a group
        wanted = yield from results(client, [BARRIER, *stages, shown])
        assert (yield from results(client, [*stages, shown])) == wanted, stages

    shop.insert(*map(drawn, range(50)))
    for _ in range(12):
        shop.run(check(shop.client.with_collation(COLLATION) if draw.random() < 0.2 else shop.client))
    transaction = shop.client.begin_transaction()
    for number in range(50, 54):
        shop.run(transaction.within(transaction.store.insert(USERS, [drawn(number)])))
        shop.run(transaction.within(transaction.store.delete(USERS, [{"q": {"_id": number - 50}, "limit": 1}])))
        shop.run(transaction.within(check(transaction.store)))


def test_expired_documents_are_not_counted() -> None:
    shop, app, _ = handles(TTL, {"key": {"a": 1}}, *GUARDS)
    shop.insert(*({"a": 1, "at": date(shop.now_ms + 100_000 * (n % 2))} for n in range(60)))
    assert app.aggregate(BY_A) == [{"_id": 1, "n": 60}]
    shop.wait(61)
    assert app.aggregate(BY_A) == [{"_id": 1, "n": 30}]


def test_group_has_the_type_of_its_documents() -> None:
    values = [Decimal128("1.0"), Int64(2), 3.0]
    shop = shop_with([{"a": one} for one in values for _ in range(30)], {"a": -1})
    shop.run(shop.client.create_indexes(USERS, GUARDS))
    assert examined(shop, [BY_A]) == 3
    assert set(shop.run(results(shop.client, [BY_A]))) == {bson.encode({"_id": one, "n": 30}) for one in values}
