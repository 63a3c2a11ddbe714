"""An update stores the bytes of the values that it sends."""

from typing import Any

import pytest
from bson import Binary, Int64
from bson.raw_bson import RawBSONDocument

from tests.documents.store.raw_bson import FIELDS, ID, document, element
from tests.gateway.mongo.secured import Document, Secured, frame
from zkv.documents.errors import Code

VALUES = [name for name in FIELDS if name != "repeated name"]
ONE = {"_id": 1}


def raw(*elements: bytes) -> RawBSONDocument:
    return RawBSONDocument(document(*elements))


def send(secured: Secured, form: str, filter: Any, change: Any) -> Document:
    statement = {"q": filter, "u": change, "upsert": True}
    if form == "findAndModify":
        message = frame({form: "people", "query": filter, "update": change, "upsert": True, "$db": "shop"})
    elif form == "body":
        message = frame({"update": "people", "updates": [statement], "$db": "shop"})
    else:
        message = frame({"update": "people", "$db": "shop"}, ("updates", [statement]))
    return secured.loop.run_until_complete(secured.send("admin", message))


def stored(secured: Secured) -> list[bytes]:
    return [value for key, (_, value) in secured.memory.rows.items() if key[16:18] == b"/d"]


@pytest.mark.parametrize("form", ["sequence", "body", "findAndModify"])
@pytest.mark.parametrize("name", VALUES)
def test_update_stores_the_bytes_that_it_sends(secured: Secured, name: str, form: str) -> None:
    for change in ({"$set": raw(FIELDS[name])}, raw(FIELDS[name])):
        for _ in range(2):  # the first one inserts
            send(secured, form, ONE, change)
            assert stored(secured) == [document(ID, FIELDS[name])]
            send(secured, form, ONE, {})
        secured.ok("admin", {"drop": "people"})


def test_upsert_stores_the_bytes_of_its_filter_but_no_pattern(secured: Secured) -> None:
    send(secured, "sequence", raw(ID, FIELDS["symbol"], b"\x0br\0x\0sm\0"), {"$set": {"z": 1}})
    assert stored(secured) == [document(ID, FIELDS["symbol"], element("z", 1))]


def test_pattern_with_options_in_another_order_removes_elements(secured: Secured) -> None:
    secured.insert("shop.people", {"_id": 1, "a": ["x", "y"]})
    send(secured, "sequence", ONE, {"$pull": raw(b"\x0ba\0x\0sm\0")})
    assert secured.documents("shop.people") == [{"_id": 1, "a": ["y"]}]


@pytest.mark.parametrize("name", ["symbol", "DBRef"])
def test_pushed_value_can_be_pulled(secured: Secured, name: str) -> None:
    for operator in ("$addToSet", "$addToSet", "$pull"):
        assert "writeErrors" not in send(secured, "sequence", ONE, {operator: raw(FIELDS[name])})
    assert secured.documents("shop.people") == [{"_id": 1, "a": []}]


def test_repeated_operator_is_not_dropped(secured: Secured) -> None:
    reply = send(secured, "sequence", ONE, raw(element("$set", {"a": 1}), element("$set", {"b": 1})))
    assert (reply["writeErrors"][0]["code"], stored(secured)) == (Code.NotImplemented, [])


@pytest.mark.parametrize("name", VALUES)
def test_pipeline_stores_the_bytes_of_its_literals(secured: Secured, name: str) -> None:
    stages = [{"$documents": [{"$literal": raw(ID, FIELDS[name])}]}, {"$match": raw(b"\x0a_\0")}, {"$out": "people"}]
    secured.ok("admin", {"aggregate": 1, "pipeline": stages, "cursor": {}})
    assert stored(secured) == [document(ID, FIELDS[name])]


@pytest.mark.parametrize("name", FIELDS)
def test_find_and_modify_replies_with_the_bytes_also_to_a_retry(secured: Secured, name: str) -> None:
    content = document(ID, FIELDS[name])
    secured.ok("admin", {"insert": "people", "documents": [raw(ID, FIELDS[name])]})
    retry = {"lsid": {"id": Binary(bytes(16), 4)}, "txnNumber": Int64(1)}
    message = frame({"findAndModify": "people", "query": ONE, "remove": True, **retry, "$db": "shop"})
    for gateway in range(2):
        assert content in secured.loop.run_until_complete(secured.reply_bytes("admin", message, gateway))
