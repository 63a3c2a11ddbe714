"""No class can hide a loss from its codec, stored values are validated, and ObjectIds and markup fit."""

import json
import threading
from collections import Counter, OrderedDict, deque
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from decimal import Decimal
from enum import Enum, IntEnum, IntFlag, StrEnum
from functools import cached_property
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path
from typing import Any, Generic, NamedTuple, TypeVar
from uuid import UUID
from zoneinfo import ZoneInfo

import attrs
import msgspec
import pydantic
import pytest
from bson import SON, ObjectId
from pydantic import BaseModel, Field, HttpUrl, PositiveInt, PrivateAttr, SecretStr, create_model

from zkv.client.tasks.signature import Call, TaskSignature
from zkv.core.client.codecs.diagnosis import changed_part
from zkv.core.client.codecs.value_codec import ValueCodec
from zkv.errors import CodecError

T = TypeVar("T")
ID = ObjectId("0123456789abcdef01234567")
NOON = datetime(2020, 1, 1, 12, tzinfo=ZoneInfo("Europe/Berlin"))
Color = StrEnum("Color", "red")
Level = IntEnum("Level", "low")
Rights = IntFlag("Rights", "read write")
Shape = Enum("Shape", "round")


class AlwaysEqual:
    def __eq__(self, other: object) -> bool:
        return True

    def __hash__(self) -> int:
        return 0


class Account(AlwaysEqual, BaseModel):
    token: SecretStr | None = None
    balance: int = Field(default=0, exclude=True)
    _note: str = ""
    _lock: object = PrivateAttr(default_factory=threading.Lock)


@dataclass
class Box(Generic[T]):
    item: T = field(compare=False)

    @cached_property
    def label(self) -> str:
        return "box"


@dataclass
class Owner:
    boxes: list[Box[int]]
    version: int = field(default=1, init=False)

    def __post_init__(self) -> None:
        for box in self.boxes:
            vars(box)["owner"] = self


@dataclass
class Slotted:
    __slots__ = ("further", "item")
    item: int


class Record(msgspec.Struct, frozen=True):
    item: Any


class Items(AlwaysEqual, list[object]):
    pass


class Html(str):
    pass


class Swapped(AlwaysEqual, BaseModel):
    a: int = Field(alias="b")
    b: int = Field(alias="a")


class User(BaseModel, arbitrary_types_allowed=True, strict=True):
    id: ObjectId
    at: datetime = NOON


@pydantic.dataclasses.dataclass(config={"strict": True})
class Checked:
    count: int = Field(default=1, gt=0)
    data: bytes = b""


@dataclass
class Constrained:
    count: PositiveInt


@attrs.define
class WithAttrs:
    count: int = attrs.field(validator=attrs.validators.gt(0))


class Amount(NamedTuple):
    number: int


class Holder(msgspec.Struct):
    item: Checked


def having(value: T, name: str, attribute: object) -> T:
    setattr(value, name, attribute)
    return value


def returned(kind: Any, value: object) -> Any:
    codec = ValueCodec[object]("t", kind)
    return codec.decode("k", codec.encode("k", value))


@pytest.mark.parametrize("copies", [1, 20])
@pytest.mark.parametrize(
    ("kind", "value", "text"),
    [
        (Account, Account(token=SecretStr("a")), r"\.token \(SecretStr\)"),
        (Account, Account(balance=5), r"\.balance \(int\)"),
        (frozenset[Account], frozenset({Account(balance=5)}), "an item of"),
        (Swapped, Swapped(a=1, b=2), r"\.a \(int\)"),
        (Box, Box((1,)), r"\.item \(tuple\) as list"),
        (Record, Record(Items([(1,)])), r"\.item\[0\] \(tuple\) as list"),
        (Account, having(Account(), "_note", "a"), r"attribute value\[0\]\._note"),
        (Any, Shape.round, r"\(Shape\) as int"),
        (float, 2**60 + 1, r"\(int\) as float"),
        (Html, "<b>", r"\(str\) as Html"),
        (str, ID, r"\(ObjectId\) as str"),
        (Any, [ID, {"$oid": str(ID)}], r"\(dict\) as ObjectId"),
    ],
)
def test_hidden_loss_is_refused(kind: Any, value: object, text: str, copies: int) -> None:
    with pytest.raises(CodecError, match=text):
        returned(list[kind], [value] * copies)


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (Account, Account()),
        (Box, having(Box(1), "further", 2)),
        (Slotted, having(Slotted(1), "further", 2)),
        (Any, having(Items(), "total", 2)),
        (Box[int], having(Box[int](1), "label", "box")),
        (Owner, Owner([Box(number) for number in range(20)])),
        (float, 1),
        (Decimal, 1),
        (Color, "red"),
        (bytes, bytearray(b"a")),
        (tuple[int], Amount(1)),
        (set[int], frozenset({1})),
        ("json", [OrderedDict(a=1), Counter("a"), Color.red, Level.low, {Color.red: 1}]),
        ("json", {"$oid": str(ID)}),
        ("msgpack", msgspec.msgpack.Ext(7, ID.binary)),
        (msgspec.Raw, msgspec.Raw(b"1")),
    ],
)
def test_value_without_a_loss_is_accepted(kind: Any, value: object) -> None:
    assert returned(kind, value) == value


def test_date_differs_from_a_time_of_that_day() -> None:
    assert changed_part(NOON.date(), NOON) == "value (date) as datetime"
    assert changed_part(NOON, NOON.date()) == "value (datetime) as date"


def test_fields_of_library_classes_are_accepted() -> None:
    values = [NOON, NOON.date(), timedelta(1), Decimal("1.5"), UUID(int=1), Path("a"), HttpUrl("https://a.example")]
    for value in (*values, IPv4Address(1), IPv4Network("10.0.0.0/8"), deque([1]), Shape.round, Rights(3), Counter("a")):
        model: Any = create_model("Model", item=(type(value), ...))
        assert returned(model, model(item=value)).item == value


@pytest.mark.parametrize(
    ("kind", "stored"),
    [
        *[(kind, b'{"count":%d}') for kind in (Checked, Constrained, WithAttrs)],
        *[(kind, b'{"item":{"count":%d}}') for kind in (Holder, Box[Checked], dict[str, Constrained | None])],
        (list[PositiveInt], b"[%d]"),
    ],
)
def test_stored_value_is_validated(kind: Any, stored: bytes) -> None:
    codec = ValueCodec[object]("t", kind)
    valid = codec.decode("k", stored % 1)
    assert returned(kind, valid) == valid
    with pytest.raises(CodecError, match="cannot be decoded"):
        codec.decode("k", stored % 0)


def test_pydantic_dataclass_reads_base64_and_gets_its_defaults() -> None:
    assert ValueCodec[Checked]("t", Checked).decode("k", b'{"data":"YQ=="}') == Checked(data=b"a")


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (ObjectId, ID),
        (list[ObjectId | None], [ID, None]),
        (dict[ObjectId, set[ObjectId]], {ID: {ID}}),
        (User, User(id=ID)),
        (tuple[ObjectId, User], (ID, User(id=ID))),
        (tuple[ObjectId, Record], (ID, Record([ID]))),
        *[(kind, {"_id": ID, "ids": [ID]}) for kind in ("json", "msgpack", dict[str, Any], dict[str, object])],
    ],
)
def test_object_id_is_kept(kind: Any, value: object) -> None:
    assert returned(kind, value) == value


def test_other_programs_can_read_a_stored_object_id() -> None:
    assert json.loads(ValueCodec[object]("t", ObjectId).encode("k", ID)) == str(ID)
    assert json.loads(ValueCodec[object]("t", "json").encode("k", ID)) == {"$oid": str(ID)}


def test_task_takes_and_returns_object_ids() -> None:
    def welcome(user: ObjectId, other: Any) -> list[ObjectId]:
        return [user, other]

    signature, call = TaskSignature("welcome", welcome), Call((ID, ID), {}, {})
    assert signature.decode(signature.encode(call)) == call
    assert signature.decode_result(signature.encode_result([ID])) == [ID]


@pytest.mark.parametrize("kind", ["text", "json", "msgpack", str, str | None, str | Account, Html])
def test_subclass_of_str_is_text(kind: Any) -> None:
    text = returned(kind, Html("<b>"))
    assert (text, type(text)) == ("<b>", Html if kind is Html else str)


@pytest.mark.parametrize("kind", ["json", "msgpack", list[dict[str, int]]])
def test_containers_of_bson_and_rest_framework_return_as_plain_ones(kind: Any) -> None:
    return_list = type("ReturnList", (list,), {"__module__": "rest_framework.utils.serializer_helpers"})
    rows = having(return_list([SON(a=1)]), "serializer", object())
    assert returned(kind, rows) == [{"a": 1}]
