"""Draws values of all types that a document can store."""

import struct
from collections.abc import Callable
from datetime import datetime, timedelta
from random import Random
from typing import Any

import bson

from zkv.documents.values.order import Verbatim
from zkv.files.formula_guards import GUARD

PIECES = [*"a1 ,;|\t\n\r\"'\\=-+@.$\0\x10ñ\ufeff\u2028😀{", GUARD, "\r\n", "007", "1,300", "NA", "true", "null", "sep="]
PIECES += ['"\\u0024oid": ', '"\\u0000oid": ', '{"$oid": 1}', "\0oid"]
TYPED_NAMES = "oid date regex options binary type code scope ref id db uuid numberLong numberInt numberDouble"
TYPED_NAMES += " numberDecimal timestamp regularExpression minKey maxKey symbol undefined dbPointer ne"
PAIRS = [("$regex", "$options"), ("$regex", "$ne"), ("$binary", "$type"), ("$code", "$scope"), ("$id", "$ref", "a")]


def text(rng: Random) -> str:
    return "".join(rng.choices(PIECES, k=rng.randrange(4)))


def name(rng: Random) -> str:
    return text(rng).replace("\0", "")


def with_length(data: str) -> bytes:
    return struct.pack("<i", len(data.encode()) + 1) + data.encode() + b"\0"


def double(rng: Random) -> float:
    drawn: float = struct.unpack("d", rng.randbytes(8))[0]
    usual = [0.0, -0.0, 1.0, 1.234, 1e16, 5e-324, float("inf"), float("-inf"), float("nan")]
    return drawn if drawn == drawn and rng.random() < 0.5 else rng.choice(usual)


def decimal(rng: Random) -> bson.Decimal128:
    drawn = f"{rng.randrange(10 ** rng.randint(1, 34))}E{rng.choice([0, -2, -3, rng.randint(-6176, 6111)])}"
    return bson.Decimal128(rng.choice([drawn, f"-{drawn}", rng.choice(["NaN", "Infinity", "-Infinity", "-0"])]))


def resembling_json(rng: Random) -> dict[str, Any]:
    names = rng.choice(PAIRS) if rng.random() < 0.4 else [f"${one}" for one in rng.sample(TYPED_NAMES.split(), 1)]
    return {one: rng.choice(["5", "ab" * 12, 1, "2027-01-05T00:00:00Z", value(rng)]) for one in names}


def value(rng: Random) -> Any:
    return KINDS[rng.choice(list(KINDS))](rng)


KINDS: dict[str, Callable[[Random], Any]] = {
    "text": text,
    "null": lambda _: None,
    "bool": lambda rng: rng.random() < 0.5,
    "int": lambda rng: rng.choice([0, -(2**31), 2**31, -(2**63), rng.randrange(-5_000, 5_000)]),
    "long": lambda rng: bson.Int64(rng.choice([0, 2**63 - 1, rng.randrange(-5_000, 5_000)])),
    "double": double,
    "decimal": decimal,
    "date": lambda rng: datetime.min + timedelta(milliseconds=rng.randrange(315_537_897_600_000)),
    "far date": lambda rng: bson.DatetimeMS(rng.choice([-1, 1]) * rng.randrange(2**50, 2**63)),
    "id": lambda rng: bson.ObjectId(rng.randbytes(12)),
    "uuid": lambda rng: bson.Binary(rng.randbytes(16), 4),
    "binary": lambda rng: bson.Binary(rng.randbytes(rng.randrange(5)), rng.choice([0, 1, 2, 5, 128])),
    "regex": lambda rng: bson.Regex(name(rng), rng.choice(["", "i", "imsux"])),
    "timestamp": lambda rng: bson.Timestamp(rng.choice([0, 2**32 - 1]), rng.randrange(2)),
    "bound": lambda rng: rng.choice([bson.MinKey(), bson.MaxKey()]),
    "code": lambda rng: bson.Code(text(rng), rng.choice([None, {}, {"n": bson.Int64(1), "a": {"$date": 1}}])),
    "symbol": lambda rng: Verbatim("", 14, with_length(text(rng))),
    "undefined": lambda _: Verbatim(None, 6, b""),
    "pointer": lambda rng: Verbatim(None, 12, with_length(text(rng)) + rng.randbytes(12)),
    "reference": lambda rng: {"$ref": "users", "$id": rng.choice([bson.Int64(1), value(rng)]), "n": bson.Int64(2)},
    "array": lambda rng: [value(rng) for _ in range(rng.randrange(4))],
    "object": lambda rng: {name(rng): value(rng) for _ in range(rng.randrange(4))},
    "resembling": resembling_json,
}
