"""Decoding in pieces gives what `bson` gives, also for damaged documents. Here, pieces have a few bytes."""

import datetime
from typing import Any

import bson
import pytest
from bson import Binary, Code, DBRef, Decimal128, Int64, MaxKey, MinKey, ObjectId, Regex, Timestamp

from zkv.documents.errors import DocumentError
from zkv.documents.store.layout import bson_codec, bson_pieces
from zkv.documents.store.layout.bson_codec import decode, enclosed, encode, encodes_to

SCALARS = [1.5, "text", Binary(b"ab", 128), ObjectId(bytes(12)), True, datetime.datetime(2020, 1, 1), None]
SCALARS += [Regex("a", "i"), Code("f"), 1, Timestamp(1, 2), Int64(3), Decimal128("1.5"), MinKey(), MaxKey()]
PLAIN = bson.encode({"_id": 1, "all": SCALARS, "deep": {"a": [[1, [], {}], {"b": "x" * 30, "_id": 2}], "c": 0}})
SPECIAL = bson.encode({"code": Code("f", {"a": [1, 2], "b": 3}), "link": DBRef("c", [1, 2], "d", more=[3, 4])})
NUMBERS = bson.encode({"a": 1, "b": 2, "c": 3, "d": 4})[4:-1]
CHANGING = {
    "late _id": enclosed(NUMBERS + b"\x0a_id\0"),
    "repeated name": enclosed(NUMBERS + b"\x0aa\0"),
    "repeated name of an object": enclosed(NUMBERS + b"\x03a\0" + enclosed(NUMBERS)),
    "wrong numbers": enclosed(b"\x04a\0" + enclosed(NUMBERS)),
    "wrong number of an object": enclosed(b"\x04a\0" + enclosed(b"\x031\0" + enclosed(NUMBERS))),
    "undefined": enclosed(b"\x03a\0" + enclosed(NUMBERS + b"\x06e\0")),
    "order of a reference": bson.encode({"a": {"more": 1, "$id": 2, "$ref": "c"}}),
}


def outcome(content: bytes, monkeypatch: pytest.MonkeyPatch, piece_bytes: int | None) -> tuple[Any, bool]:
    """The text of the decoded document, which shows its types and order, and whether it encodes to the same bytes."""
    monkeypatch.setattr(bson_pieces, "WHOLE_BYTES_MAX", 10**9 if piece_bytes is None else 0)
    monkeypatch.setattr(bson_codec, "can_pause", lambda: True)
    monkeypatch.setattr(bson_pieces, "PIECE_BYTES", piece_bytes)
    try:
        document = decode(content)
    except DocumentError as error:
        return error.code, False
    return repr(document), encodes_to(document, content)


@pytest.mark.parametrize("piece_bytes", [1, 10, 25, 1_000])
def test_valid_documents(monkeypatch: pytest.MonkeyPatch, piece_bytes: int) -> None:
    assert outcome(PLAIN, monkeypatch, piece_bytes) == (repr(bson.decode(PLAIN)), True)
    assert outcome(SPECIAL, monkeypatch, piece_bytes)[0] == repr(bson.decode(SPECIAL))
    for name, content in CHANGING.items():
        assert encode(bson.decode(content)) != content, name
        assert outcome(content, monkeypatch, piece_bytes) == (repr(bson.decode(content)), False), name


@pytest.mark.parametrize("content", [PLAIN, SPECIAL], ids=["plain", "special"])
def test_each_changed_byte_has_the_same_outcome(monkeypatch: pytest.MonkeyPatch, content: bytes) -> None:
    for place in range(len(content)):
        for byte in (0, 3, 255):
            changed = content[:place] + bytes([byte]) + content[place + 1 :]
            (whole, is_exact), (divided, seems_exact) = (outcome(changed, monkeypatch, size) for size in (None, 10))
            assert divided == whole, (place, byte)
            assert is_exact or not seems_exact, (place, byte)
