"""Updates and results keep the bytes of the values that they do not compute."""

from typing import Any

import bson
import pytest

from tests.documents.store.raw_bson import FIELDS, ID, SYMBOL, Z, document, element
from tests.documents.store.shop import USERS, Shop
from zkv.documents.errors import DocumentError
from zkv.documents.store.layout.bson_codec import encode
from zkv.documents.store.layout.collection import Namespace


def stored(shop: Shop) -> bytes:
    cursor = shop.run(shop.client.find(USERS))
    (content,) = shop.run(cursor.next_batch(2))
    return content


def update(shop: Shop, change: Any) -> dict[str, Any]:
    return shop.run(shop.client.update(USERS, [{"q": {"_id": 1}, "u": change}]))


@pytest.mark.parametrize("change", [{"$set": {"z": 1}}, [{"$set": {"z": 1}}]], ids=["operator", "pipeline"])
@pytest.mark.parametrize("name", FIELDS)
def test_update_of_another_field_keeps_the_bytes(name: str, change: Any) -> None:
    shop = Shop()
    shop.insert(document(FIELDS[name], ID))
    assert stored(shop) == document(ID, FIELDS[name])
    assert update(shop, {"$unset": {"z": 1}}) == {"n": 1, "nModified": 0}
    assert update(shop, change) == {"n": 1, "nModified": 1}
    assert stored(shop) == document(ID, FIELDS[name], Z)


def test_moved_value_keeps_its_type_and_an_equal_one_replaces_it() -> None:
    shop = Shop()
    shop.insert(document(ID, SYMBOL))
    update(shop, {"$rename": {"a": "b"}})
    assert stored(shop) == document(ID, b"\x0e" + element("b", "x")[1:])
    assert update(shop, {"$set": {"b": "x"}}) == {"n": 1, "nModified": 1}
    assert stored(shop) == document(ID, element("b", "x"))


@pytest.mark.parametrize(
    ("name", "change"),
    [
        ("repeated name", {"$unset": {"a": 1}}),
        ("symbol", [{"$set": {"z": {"$type": "$a"}}}]),
        ("undefined", [{"$set": {"z": {"$eq": ["$a", None]}}}]),
    ],
)
def test_update_that_cannot_keep_the_bytes_is_refused(name: str, change: Any) -> None:
    shop = Shop()
    shop.insert(document(ID, FIELDS[name]))
    assert "cannot keep" in update(shop, change)["writeErrors"][0]["errmsg"]
    assert stored(shop) == document(ID, FIELDS[name])
    update(shop, {"z": 1})
    assert stored(shop) == document(ID, Z)


@pytest.mark.parametrize("name", FIELDS)
def test_projection_keeps_the_bytes(name: str) -> None:
    shop = Shop()
    shop.insert(document(ID, FIELDS[name], Z))
    cursor = shop.run(shop.client.find(USERS, projection={"z": 0}))
    assert shop.run(cursor.next_batch(2)) == [document(ID, FIELDS[name])]


def results(shop: Shop, *stages: Any, of: Namespace = USERS) -> list[bytes]:
    return shop.run(shop.run(shop.client.aggregate(of, list(stages))).next_batch(9))


JOIN = {"from": "users", "localField": "a", "foreignField": "a", "as": "found"}
PASSING = {
    "no stage": [],
    "filter": [{"$match": {"_id": {"$mod": [1, 0]}}}],
    "group": [{"$group": {"_id": "$a", "all": {"$push": "$$ROOT"}}}, {"$replaceWith": {"$first": "$all"}}],
    "join": [{"$lookup": JOIN}, {"$replaceWith": {"$first": "$found"}}],
    "computed": [{"$set": {"z": "$a"}}, {"$unset": "z"}],
}


@pytest.mark.parametrize("name", FIELDS)
def test_pipelines_return_and_store_the_bytes(name: str) -> None:
    shop, content = Shop(), document(ID, FIELDS[name])
    shop.insert(content)
    for what, stages in PASSING.items():
        if (what, name) != ("join", "regex flags"):
            assert results(shop, *stages) == [content], what
    shop.run(shop.client.insert(Namespace("shop", "filled"), [{"_id": 1}]))
    for stage, target in (("$out", "out"), ("$merge", "empty"), ("$merge", "filled"), ("$merge", "filled")):
        results(shop, {stage: target})
        assert shop.run(shop.run(shop.client.find(Namespace("shop", target))).next_batch(2)) == [content]
    assert results(shop, {"$replaceWith": {"n": {"$bsonSize": "$$ROOT"}}}) == [document(element("n", len(content)))]


@pytest.mark.parametrize("name", FIELDS)
def test_distinct_and_change_events_have_the_bytes(name: str) -> None:
    shop, inner = Shop(), document(FIELDS[name])
    shop.insert({"_id": 0})
    stream = shop.run(shop.client.watch("shop", "users", [{"$changeStream": {}}]))
    shop.insert(document(ID, b"\3in\0" + inner))
    assert list(map(encode, shop.run(shop.client.distinct(USERS, "in", {})))) == [inner]
    update(shop, {"$rename": {"in": "to"}})
    update(shop, {"$set": {"z": 1}})
    inserted, renamed, other = shop.run(stream.next_batch(9, wait_ms=100))
    assert b"\3in\0" + inner in inserted
    assert b"\3to\0" + inner in renamed
    changed = {"updatedFields": {"z": 1}, "removedFields": [], "truncatedArrays": []}
    assert bson.decode(other)["updateDescription"] == changed


@pytest.mark.parametrize(
    ("name", "expression", "expected"),
    [
        ("symbol", {"$type": "$a"}, "symbol"),
        ("symbol", {"$toUpper": "$a"}, "X"),
        ("symbol", {"$eq": ["$a", "x"]}, True),
        ("symbol", {"$concat": ["$a"]}, DocumentError),
        ("undefined", {"$type": "$a"}, "undefined"),
        ("undefined", {"$eq": ["$a", None]}, False),
        ("undefined", {"$ifNull": ["$a", 1]}, 1),
        ("undefined", {"$cond": ["$a", 1, 2]}, 2),
        ("DBPointer", {"$type": "$a"}, "dbPointer"),
        ("DBPointer", {"$gt": ["$a", bson.Regex("x")]}, True),
        ("regex flags", {"$regexMatch": {"input": "X", "regex": "$a"}}, True),
    ],
)
def test_expressions_see_the_stored_type(name: str, expression: Any, expected: Any) -> None:
    shop, stage = Shop(), {"$replaceWith": {"r": expression}}
    shop.insert(document(ID, FIELDS[name]))
    if expected is DocumentError:
        with pytest.raises(DocumentError, match="symbol"):
            results(shop, stage)
    else:
        assert results(shop, stage) == [document(element("r", expected))]


@pytest.mark.parametrize("condition", ["x", bson.Regex("x"), {"$gt": "a"}, {"$in": ["x"]}, {"$type": "symbol"}])
def test_later_filter_finds_a_symbol(condition: Any) -> None:
    shop = Shop()
    shop.insert(document(ID, SYMBOL), {"_id": 2, "a": "A"})
    assert results(shop, {"$unset": "z"}, {"$match": {"a": condition}}) == [document(ID, SYMBOL)]


def test_removed_name_hides_its_earlier_fields() -> None:
    shop = Shop()
    shop.insert(document(ID, FIELDS["repeated name"]))
    assert results(shop, {"$unset": "a"}) == [document(ID, element("b", 1))]


@pytest.mark.parametrize(("name", "field", "other"), [("symbol", SYMBOL, "string"), ("undefined", b"\x06a\0", "null")])
def test_filter_finds_the_stored_type(name: str, field: bytes, other: str) -> None:
    shop = Shop()
    shop.run(shop.client.insert(USERS, [document(element("_id", 1), field)]))
    assert shop.find({"a": {"$type": other}}) == []
    assert shop.find({"$jsonSchema": {"properties": {"a": {"type": other}}}}) == []
    shop.run(shop.client.create_indexes(USERS, [{"key": {"b": 1}, "partialFilterExpression": {"a": {"$type": name}}}]))
    assert shop.find({"a": {"$type": name}, "b": None}, projection={"_id": 1}) == [{"_id": 1}]
    for test in ({"a": {"$type": name}}, {"$expr": {"$eq": [{"$type": "$a"}, name]}}):
        assert shop.find(test, projection={"_id": 1}) == [{"_id": 1}]
        for statement in ({"q": test}, {"q": test, "multi": True}, {"q": test | {"_id": 1}}):
            assert shop.run(shop.client.update(USERS, [statement | {"u": {"$inc": {"n": 1}}}]))["n"] == 1
