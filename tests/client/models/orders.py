"""One order with a field of each type, as a pydantic model, a dataclass and a Struct, and its document."""

import dataclasses
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from pathlib import Path
from typing import Any
from uuid import UUID

import msgspec
import pydantic
from bson import Binary, Decimal128, ObjectId
from pydantic import HttpUrl, SecretStr


class State(Enum):
    NEW = "new"
    PAID = "paid"


@dataclasses.dataclass
class Line:
    id: int
    due: date


ID, OWNER, DAY, MIDNIGHT = UUID(int=0xA7), ObjectId(b"twelve bytes"), date(2026, 5, 1), datetime(2026, 5, 1)
AT = datetime(2026, 5, 1, 12, 0, 0, 5_000, UTC)
FIELDS: dict[str, tuple[Any, Any, Any]] = {  # the annotation, a value, and what pymongo reads
    "id": (UUID, ID, Binary.from_uuid(ID)),
    "owner": (ObjectId | None, OWNER, OWNER),
    "at": (datetime, AT, AT.replace(tzinfo=None)),
    "day": (date, DAY, MIDNIGHT),
    "opens": (time, time(9, 30), "09:30:00"),
    "takes": (timedelta, timedelta(seconds=1.5), 1.5),
    "price": (Decimal, Decimal("4.50"), Decimal128("4.50")),
    "state": (State, State.PAID, "paid"),
    "tags": (set[str], {"b", "a"}, ["a", "b"]),
    "url": (HttpUrl, HttpUrl("https://example.org"), "https://example.org/"),
    "token": (SecretStr, SecretStr("private"), "private"),
    "file": (Path, Path("a/b"), "a/b"),
    "image": (bytes, b"\xff", b"\xff"),
    "large": (int, 2**40, 2**40),
    "pair": (tuple[date, datetime], (DAY, MIDNIGHT.replace(tzinfo=UTC)), [MIDNIGHT, MIDNIGHT]),
    "by_year": (dict[int, date], {2026: DAY}, {"2026": MIDNIGHT}),
    "lines": (list[Line], [Line(1, DAY)], [{"id": 1, "due": MIDNIGHT}]),
}
VALUES = {name: value for name, (_, value, _) in FIELDS.items()}
DOCUMENT = {"_id" if name == "id" else name: stored for name, (_, _, stored) in FIELDS.items()}


def models(**annotations: Any) -> list[Any]:
    """Return a class of each kind with these fields."""
    config = pydantic.ConfigDict(arbitrary_types_allowed=True, strict=True)
    return [
        pydantic.create_model("Pydantic", __config__=config, **annotations),
        dataclasses.make_dataclass("Dataclass", annotations.items()),
        msgspec.defstruct("Struct", annotations.items()),
    ]


ORDERS = models(**{name: annotation for name, (annotation, _, _) in FIELDS.items()})
