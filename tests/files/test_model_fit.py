"""An import gives each value the form in which its model reads it, or rejects the line."""

from dataclasses import dataclass, field, make_dataclass
from datetime import time, timedelta
from decimal import Decimal
from enum import Enum, IntFlag
from ipaddress import IPv4Address
from typing import Annotated, Any, Literal, NamedTuple
from uuid import UUID

import msgspec
import pydantic
import pytest
from bson import Decimal128, ObjectId
from pydantic import AfterValidator, BaseModel, Field

from zkv.client.models.mapping import ModelMapping
from zkv.client.models.outlines import outline_of
from zkv.documents.store.catalogue.outlines import decode_outline
from zkv.documents.store.layout.bson_codec import decode, encode
from zkv.files.documents import DocumentLine
from zkv.files.extended_json import parse_json
from zkv.files.model_code import validated
from zkv.files.model_fit import ModelFit


class Rights(IntFlag):
    read = 1


class Plan(Enum):
    free = "free"


class Pair[T](NamedTuple):
    first: T
    name: str


class Cat(msgspec.Struct, tag=True, forbid_unknown_fields=True):
    lives: int


class Dog(msgspec.Struct, tag=True):
    name: str


@dataclass
class Checked:
    def __post_init__(self) -> None: ...


class Lowered(BaseModel, str_to_lower=True):
    text: str


class Stripped(BaseModel):
    text: str

    @pydantic.field_validator("text")
    @classmethod
    def strip(cls, text: str) -> str:
        return text.strip()


class Plain(BaseModel):
    at: pydantic.AwareDatetime
    secret: pydantic.SecretStr
    plan: Plan = Field(Plan.free, description="What it costs", alias="p")
    size: Annotated[int, Field(title="Size")] = 0
    _private: int = 0


class Place(BaseModel):
    city: Annotated[str, AfterValidator(str.title)]


class User(BaseModel):
    id: str = Field(default_factory=lambda: "user_1")
    email: Annotated[str, AfterValidator(str.lower)]
    age: int = Field(18, gt=0)
    start: time | None = None
    places: list[Place] = []


def mapping_of(model: Any, tag: str | None = None) -> ModelMapping[Any]:
    return ModelMapping(model, "exact", "shop.things", tag)


def holding(annotation: Any) -> ModelMapping[Any]:
    return mapping_of(make_dataclass("Thing", [("value", annotation)]))


def fitted(mapping: ModelMapping[Any], text: str, *, has_code: bool = False) -> DocumentLine:
    fit = ModelFit([decode_outline(outline_of(mapping).encoded())], None, has_code=has_code)
    line = fit.fitted(DocumentLine(1, parse_json(text, keeps_digits=fit.needs_digits)))
    return validated([mapping], line) if has_code else line


@pytest.mark.parametrize(
    ("annotation", "text", "value"),
    [
        (time, '"9:30"', time(9, 30)),
        (time | None, '"2:30 PM"', time(14, 30)),
        (time | int, '"9:30"', time(9, 30)),
        (timedelta, '"7:45"', timedelta(hours=7, minutes=45)),
        (timedelta, '"-31:00:01.5"', -timedelta(hours=31, seconds=1.5)),
        (timedelta, '"3 days"', timedelta(days=3)),
        (timedelta, '"-1 day -02:00:00.5"', -timedelta(hours=26, seconds=0.5)),
        (timedelta, '"-1 day, 2:00:00"', -timedelta(hours=22)),
        (list[timedelta], '[60, "60", "PT1M"]', [timedelta(minutes=1)] * 3),
        (Decimal, "0.12345678901234567890123", Decimal("0.12345678901234567890123")),
        (list[Decimal], "[18, 4.50, 100000000000000000000]", [Decimal(18), Decimal("4.50"), Decimal(10**20)]),
        (list[Decimal | float], "[0.50, 12345678901234567.89]", [0.5, Decimal("12345678901234567.89")]),
        (tuple[Decimal, float], "[1, 4.50]", (Decimal(1), 4.5)),
        (IPv4Address, '"10.0.0.1"', IPv4Address("10.0.0.1")),
        (dict[int, Any], '{"1": [[[[[2]]]]]}', {1: [[[[[2]]]]]}),
        (Pair[int] | str, '[1, "a"]', Pair(1, "a")),
        (Literal["a"] | int, '"a"', "a"),
        (Cat | Dog, '{"type": "Dog", "name": "Rex"}', Dog("Rex")),
        (list[list[list[list[int]]]], "[[[[]]]]", [[[[]]]]),
    ],
)
def test_the_model_reads_what_the_file_means(annotation: Any, text: str, value: Any) -> None:
    mapping = holding(annotation)
    line = fitted(mapping, f'{{"value": {text}}}')
    assert line.fault == ""
    assert repr(mapping.read(decode(encode(line.document))).value) == repr(value)


@pytest.mark.parametrize(
    ("annotation", "text", "cause"),
    [
        (time, '"25:00"', "not a valid time"),
        (timedelta, '"soon"', "not a valid timedelta"),
        (timedelta, '"1 month 2 days"', "not a valid timedelta"),
        (timedelta, "null", "not a valid timedelta"),
        (Decimal, '"NaN"', "--module"),
        (Decimal, "0." + "3" * 35, "not of the type decimal"),
        (IPv4Address, '"10.0.0"', "not a valid IPv4Address"),
        (bytes, "1", "not a valid bytes"),
        (Rights, "8", "--module"),
        (dict[UUID, int], '{"a": 1}', "not of the type uuid"),
        (Cat | Dog, '{"type": "Dog", "lives": 9}', "it lacks `value.name`"),
        (Cat, '{"type": "Cat", "lives": 9, "more": 1}', "forbids the field `value.more`"),
        (list[list[list[list[int]]]], '[[[["a"]]]]', "--module"),
    ],
)
def test_a_value_that_the_model_might_not_read_is_rejected(annotation: Any, text: str, cause: str) -> None:
    assert cause in fitted(holding(annotation), f'{{"value": {text}}}').fault


def test_a_number_of_a_decimal_field_is_stored_as_a_decimal() -> None:
    assert fitted(holding(Decimal), '{"value": 18}').document == {"value": Decimal128("18")}


def test_an_empty_cell_is_no_time() -> None:
    model = make_dataclass("Shift", [("start", time, time(6)), ("length", timedelta | None, field(default=None))])
    line = ModelFit([outline_of(mapping_of(model))], [""]).fitted(DocumentLine(1, {"start": "", "length": ""}))
    assert line.document == {"length": None}


def test_an_outline_says_whether_its_model_has_validators_or_constraints() -> None:
    checking = [Checked, Lowered, Stripped, list[User], Place | None, Annotated[int, msgspec.Meta(gt=0)]]
    checking += [pydantic.PositiveInt, pydantic.EmailStr, pydantic.HttpUrl, pydantic.PastDate]
    checking += [pydantic.create_model("Aged", age=(int, Field(ge=0)))]
    others = [Plain, Cat, time, Plan, Literal["a"], Annotated[int, "a remark", msgspec.Meta(title="Size")]]
    assert [one for one in checking + others if outline_of(holding(one)).has_checks] == checking


def test_an_older_outline_checks_what_it_has() -> None:
    old = decode_outline('{"name": "User", "fields": [{"name": "start", "types": ["text"]}, {"name": "length"}]}')
    document = {"start": "9:30", "length": "7:45"}
    assert not old.has_checks
    assert ModelFit([old], None).fitted(DocumentLine(1, dict(document))) == DocumentLine(1, document)


def test_the_code_of_a_model_decides_what_is_stored() -> None:
    users = mapping_of(User)
    text = '{"email": "Ada@x.org", "start": "9:30", "places": [{"city": "paris", "floor": 2}], "remark": 1}'
    assert fitted(users, text, has_code=True).document == {
        "_id": "user_1",
        "email": "ada@x.org",
        "age": 18,
        "start": "09:30:00",
        "places": [{"city": "Paris", "floor": 2}],
        "remark": 1,
    }
    assert "greater than 0 - at `$.age`" in fitted(users, '{"email": "a", "age": 0}', has_code=True).fault
    assert "$.email" in fitted(users, "{}", has_code=True).fault


def test_with_its_code_a_model_gets_an_id_and_values_that_no_outline_checks() -> None:
    mapping = mapping_of(make_dataclass("Grant", [("id", ObjectId), ("rights", Rights)]))
    document = fitted(mapping, '{"rights": 1}', has_code=True).document
    assert (type(document["_id"]), document["rights"]) == (ObjectId, 1)
    assert fitted(holding(int), '{"_id": 7, "value": 1}', has_code=True).document == {"_id": 7, "value": 1}


def test_with_code_each_kind_has_its_model() -> None:
    mappings = [mapping_of(Cat, "type"), mapping_of(Dog, "type")]
    dog, fish = (validated(mappings, DocumentLine(1, {"type": kind, "name": "Rex"})) for kind in ("Dog", "Fish"))
    assert (dog.fault, dog.document["name"]) == ("", "Rex")
    assert "no model of the module has the tag `type` 'Fish'" in fish.fault
