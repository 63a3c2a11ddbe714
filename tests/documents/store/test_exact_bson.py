"""An update keeps the bytes of the values that it does not set."""

from typing import Any

import bson
import pytest

from tests.documents.store.shop import USERS, Shop


def document(*elements: bytes) -> bytes:
    content = b"".join(elements) + b"\0"
    return (len(content) + 4).to_bytes(4, "little") + content


def element(name: str, value: Any) -> bytes:
    return bson.encode({name: value})[4:-1]


def stored(shop: Shop) -> bytes:
    cursor = shop.run(shop.client.find(USERS))
    (content,) = shop.run(cursor.next_batch(2))
    return content


def update(shop: Shop, change: Any) -> dict[str, Any]:
    return shop.run(shop.client.update(USERS, [{"q": {"_id": 1}, "u": change}]))


ID, Z = element("_id", 1), element("z", 1)
SYMBOL = b"\x0e" + element("a", "x")[1:]
FIELDS = {
    "repeated name": element("a", 1) + element("b", 1) + element("a", 2),
    "symbol": SYMBOL,
    "undefined": b"\x06a\0",
    "DBPointer": b"\x0c" + element("a", "c")[1:] + bytes(12),
    "DBRef": element("a", {"x": 1, "$id": 1, "$ref": "c"}),
    "regex flags": b"\x0ba\0x\0zmi\0",
    "binary subtypes": element("a", bson.Binary(b"x", 2)) + element("b", bson.Binary(bytes(16), 3)),
    "NaN payload": b"\x01a\0" + bytes.fromhex("010000000000f07f"),
    "in an array": b"\x04a\0" + document(b"\x030\0" + document(SYMBOL), b"\x061\0"),
}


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
        ("symbol", [{"$set": {"z": {"$toUpper": "$a"}}}]),
        ("undefined", [{"$set": {"z": {"$bsonSize": "$$ROOT"}}}]),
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
