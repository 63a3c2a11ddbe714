"""Filters, sorts and groups that decode only a part of each document give the results of whole documents."""

from typing import Any

import bson
import pytest

from tests.documents.store.raw_bson import FIELDS, SYMBOL, document, element
from tests.documents.store.shop import USERS, Shop, shop_with
from zkv.documents.errors import DocumentError
from zkv.documents.store.layout import field_cutting
from zkv.documents.store.layout.stored_documents import Stored

UNUSED = {"unused": [{"a": place, "b": "x"} for place in range(40)]}
WHOLE = {"$replaceWith": "$$ROOT"}  # after it, no stage is known to use only some paths
REFERENCE = element("$ref", "c") + element("$id", 1) + element("$db", None)
VALUES = {
    **FIELDS,
    "number": element("a", 1.5) + element("b", "x"),
    "inner symbol": b"\x03a\0" + document(b"\x0eb" + SYMBOL[2:]),
    "inner numbers": element("a", [{"b": 1}, {"b": bson.Int64(2)}]),
    "DBRef with a null": b"\x03a\0" + document(REFERENCE),
    "DBRef at the top": REFERENCE + element("a", 1),
    "many fields": b"".join(element(f"f{place}", place) for place in range(120)) + element("a", 1),
}


def pushed(value: Any) -> dict[str, Any]:
    return {"$group": {"_id": None, "all": {"$push": value}}}


PROJECTIONS: list[dict[str, Any]] = [
    *({"_id": 1}, {"_id": 0}, {"a": 0}, {"a": 0, "_id": 1}, {"a": {"b": 0}}, {"a": bson.Decimal128("0")}),
    *({"a": 1, "b": True}, {"a.b": 1, "_id": 0}, {"a": {"b": 1}}, {"c": "$a"}, {"a": {"c": {"$type": "$b"}}}),
    *({"_id": "$b"}, {"c": "$$ROOT"}, {"c": {"$literal": 0}}),
]
PIPELINES: list[list[dict[str, Any]]] = [
    *([pushed(value)] for value in ("$a", "$b", "$a.b", "$a.$db", {"$type": "$a"}, {"$cond": ["$b", "$a", ["$b"]]})),
    *([pushed(value)] for value in ("$$ROOT", "$$CURRENT.a", {"$getField": "a"})),
    [{"$group": {"_id": "$a", "n": {"$count": {}}}}],
    [{"$group": {"_id": None, "first": {"$top": {"sortBy": {"a": 1, "_id": 1}, "output": "$_id"}}}}],
    [{"$unwind": {"path": "$a", "includeArrayIndex": "place"}}, pushed(["$place", "$a.b"])],
    [{"$unwind": "$a"}],
    [{"$sortByCount": "$a"}],
    [{"$bucket": {"groupBy": "$_id", "boundaries": [0, 9], "output": {"all": {"$push": "$a"}}}}],
    [{"$match": {"_id": {"$ne": 9}}}, pushed("$a")],
    [{"$match": {"$or": [{"a.b": 1}, {"$nor": [{"b": None}]}]}}],
    [{"$match": {"a": {"$type": "symbol"}}}, pushed("$a")],
    [{"$match": {"$jsonSchema": {"required": ["a"]}}}],
    [{"$sort": {"a": -1, "b": 1}}],
    *([{"$project": spec}] for spec in PROJECTIONS),
    [{"$set": {"a.c": "$b"}}, {"$match": {"a.c": {"$ne": 1}}}, {"$sort": {"b": 1}}, {"$project": {"a": 1}}],
    [{"$set": {"c": 1}}, {"$match": {"a.0": {"$type": "object"}}}, {"$skip": 1}, {"$limit": 1}, pushed("$c")],
    [{"$set": {"c": "$$ROOT"}}, pushed("$c")],
]


def filled(fields: bytes, unused: dict[str, Any]) -> Shop:
    shop, other = Shop(), bson.encode(unused)[4:-1]
    shop.insert({"_id": 0, **unused}, *(document(element("_id", one), other, fields) for one in (1, 2)))
    return shop


def outcome(shop: Shop, stages: list[dict[str, Any]]) -> list[bytes] | int:
    try:
        return shop.run(shop.run(shop.client.aggregate(USERS, stages)).next_batch(100))
    except DocumentError as error:
        return error.code


@pytest.mark.parametrize("unused", [{}, UNUSED], ids=["small", "cut"])
@pytest.mark.parametrize("name", VALUES)
@pytest.mark.slow
def test_results_are_those_of_whole_documents(name: str, unused: dict[str, Any]) -> None:
    shop = filled(VALUES[name], unused)
    for stages in PIPELINES:
        assert outcome(shop, stages) == outcome(shop, [WHOLE, *stages]), stages


@pytest.mark.parametrize("name", VALUES)
@pytest.mark.slow
def test_projections_and_distinct_values_are_those_of_whole_documents(
    name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    shop, operators = filled(VALUES[name], UNUSED), [{"a": {"$slice": 1}}, {"a": {"$elemMatch": {"b": 1}}}, {"a.$": 1}]

    def results() -> list[Any]:
        finds = [shop.client.find(USERS, filter={"_id": {"$gt": 0}}, projection=spec) for spec in PROJECTIONS]
        finds += [shop.client.find(USERS, filter={"a.b": 1}, projection=spec) for spec in operators]
        values = [repr(shop.run(shop.client.distinct(USERS, path))) for path in ("a", "a.b", "a.0")]
        return [*values, *(shop.run(shop.run(find).next_batch(100)) for find in finds)]

    partial = results()
    monkeypatch.setattr(field_cutting, "cut", lambda contents, names: None)
    assert partial == results()


def test_a_text_score_passes_a_projection() -> None:
    shop = shop_with([{"_id": place, "a": "word " * place, **UNUSED} for place in (1, 2)], {"a": "text"})
    stages = [{"$match": {"$text": {"$search": "word"}}}, {"$project": {"_id": 1}}, pushed({"$meta": "textScore"})]
    assert sorted(bson.decode(outcome(shop, stages)[0])["all"]) == [1.0, 1.5]


def test_a_filter_with_an_expression_sees_its_fields() -> None:
    shop = filled(VALUES["number"], UNUSED)
    for expression in ({"$gt": ["$a", 1]}, {"$getField": "a"}, "$$ROOT.b"):
        assert [one["unused"] for one in shop.find({"$expr": expression})] == [UNUSED["unused"]] * 2


@pytest.mark.parametrize(
    "stages",
    [
        [pushed("$a")],
        [{"$match": {"a": {"$ne": 0}}}, {"$count": "n"}],
        [{"$sort": {"a": 1}}, pushed("$_id")],
        [{"$set": {"c": "$b"}}, {"$project": {"c": 1}}, {"$limit": 1}],
    ],
)
def test_large_unused_fields_are_not_decoded(stages: list[dict[str, Any]], monkeypatch: pytest.MonkeyPatch) -> None:
    shop, decoded = filled(VALUES["number"], UNUSED), []
    for name in ("decode", "decode_all"):
        own = getattr(bson, name)
        monkeypatch.setattr(bson, name, lambda content, *rest, own=own: decoded.append(content) or own(content, *rest))
    assert len(outcome(shop, stages)) == 1
    assert decoded
    assert not any(b"unused" in content for content in decoded)


def test_an_indexed_filter_and_its_caller_decode_a_document_once(monkeypatch: pytest.MonkeyPatch) -> None:
    price, made, own = bson.Decimal128("1.50"), [], bson.Decimal128.from_bid
    shop = shop_with([{"_id": n, "a": price, "b": price, "unused": [price] * 9} for n in range(64)], {"a": 1})
    monkeypatch.setattr(bson.Decimal128, "from_bid", lambda content: made.append(content) or own(content))
    stages = [{"$match": {"a": {"$gt": 1}}}, {"$group": {"_id": None, "n": {"$sum": "$b"}}}]
    assert outcome(shop, stages) == [bson.encode({"_id": None, "n": bson.Decimal128("96.00")})]
    assert len(shop.run(shop.run(shop.client.find(USERS, filter={"a": 1.5}, projection={"b": 1})).next_batch(99))) == 64
    assert len(made) == 2 * 2 * 64


@pytest.mark.parametrize("is_sharded", [False, True])
def test_counts_and_groups_make_no_object_for_each_document(is_sharded: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    shop, made, own = Shop(), [], Stored.__init__
    if is_sharded:
        shop.run(shop.client.shard_collection(USERS, {"_id": "hashed"}))
    shop.insert(*({"_id": place, "a": place * 7 % 1_200} for place in range(1_200)))
    monkeypatch.setattr(Stored, "__init__", lambda *arguments: made.append(own(*arguments)))
    match, total = {"$match": {"a": {"$gt": 199}}}, {"$group": {"_id": None, "n": {"$sum": "$a"}}}
    assert outcome(shop, [match, {"$count": "n"}]) == [bson.encode({"n": 1_000})]
    assert outcome(shop, [match, total]) == [bson.encode({"_id": None, "n": sum(range(200, 1_200))})]
    assert not made
    assert [one["a"] for one in shop.find(sort={"a": 1}, skip=1, limit=3)] == [1, 2, 3]
    assert len(made) < 300
