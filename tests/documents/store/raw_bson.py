"""Builds BSON byte by byte, with values that a driver would change."""

from typing import Any

import bson


def document(*elements: bytes) -> bytes:
    content = b"".join(elements) + b"\0"
    return (len(content) + 4).to_bytes(4, "little") + content


def element(name: str, value: Any) -> bytes:
    return bson.encode({name: value})[4:-1]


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
    "date out of range": element("a", bson.DatetimeMS(-(2**63))),
    "code with scope": b"\x0fa\0\x18\0\0\0\2\0\0\0f\0" + document(SYMBOL),
    "in an array": b"\x04a\0" + document(b"\x030\0" + document(SYMBOL), b"\x061\0"),
}
