"""A read equals what the model's own library makes of the stored document, or the model is refused."""

import dataclasses
import random
from collections import deque
from collections.abc import Sequence
from datetime import date, datetime
from enum import Enum
from typing import Annotated, Any, Generic, NamedTuple, TypeAliasType, TypeVar

import msgspec
import pydantic
import pytest
from pydantic import AliasChoices, AliasPath, BaseModel, ConfigDict, Discriminator, Field, Tag, WrapValidator
from pydantic.alias_generators import to_camel
from typing_extensions import TypedDict

import zkv
from tests.client.models.memory_database import database, holding
from tests.documents.store.shop import Shop
from zkv.client.models.mapping import ModelMapping

T = TypeVar("T")
DAY, STORED_DAY = date(2026, 5, 1), datetime(2026, 5, 1)
Items = TypeAliasType("Items", list[T], type_params=(T,))


@dataclasses.dataclass
class Box(Generic[T]):
    item: T


@dataclasses.dataclass
class Crate(Box[list[T]]):
    pass


class Entry(TypedDict, Generic[T]):
    item: T


class Page(BaseModel, Generic[T]):
    item: T


@pydantic.dataclasses.dataclass
class Parcel(Generic[T]):
    item: T


class Single(NamedTuple, Generic[T]):
    item: T


class Packet(msgspec.Struct, Generic[T]):
    item: T


WRAPPERS = [  # each makes a type of another, and a stored value of that one's
    (lambda kind: list[kind], lambda one: [one]),
    (lambda kind: Sequence[kind], lambda one: [one]),
    (lambda kind: deque[kind], lambda one: [one]),
    (lambda kind: Items[kind], lambda one: [one]),
    (lambda kind: dict[str, kind], lambda one: {"key": one}),
    (lambda kind: Annotated[kind, WrapValidator(lambda given, handler: handler(given))], lambda one: one),
    *((generic.__class_getitem__, lambda one: {"item": one}) for generic in (Box, Entry, Page, Parcel)),
]


def by_keys(keys: set[str]) -> Discriminator:
    return Discriminator(lambda given: "model" if set(given) == keys else "other")


def drawn_model(draw: random.Random, depth: int, *, is_top: bool = False) -> tuple[Any, dict[str, Any]]:
    """Return a class and a stored object. Each field has a default, so a name that pydantic misses raises no error."""
    hints, body, stored = {}, {}, {}
    config = ConfigDict(validate_by_name=draw.random() < 0.3, alias_generator=draw.choice([None, to_camel]))
    for name in ("first_part", "last_part"):
        kind, value = draw.choice([(int, 7), (str, "a"), (date, STORED_DAY)])
        if depth and draw.random() < 0.6:
            kind, value = drawn_model(draw, depth - 1)
            if draw.random() < 0.3:
                tagged = Annotated[kind, Tag("model")] | Annotated[int, Tag("other")]
                kind = Annotated[tagged, by_keys(set(value))]
        if draw.random() < 0.7:
            wrap_kind, wrap_value = draw.choice(WRAPPERS)
            kind, value = wrap_kind(kind), wrap_value(value)
        alias = name.upper()
        choices = {"serialization_alias": alias, "validation_alias": AliasChoices(f"{name}_in", alias)}
        names = draw.choice([{}, {"alias": alias}, choices])
        hints[name], body[name] = kind, Field(None, **names)
        if draw.random() < 0.9:
            stored[alias if names else to_camel(name) if config["alias_generator"] else name] = value

    def before(_: Any, given: Any) -> Any:
        return given | {"seen": sorted(given)}

    def init(self: Any, **given: Any) -> None:
        BaseModel.__init__(self, **given)

    hints["seen"], body["seen"] = list[str] | None, None
    body |= {"__annotations__": hints, "__module__": __name__}
    if draw.random() < 0.4:
        body["before"] = pydantic.model_validator(mode="before")(classmethod(before))
    if not is_top and draw.random() < 0.3:
        return pydantic.dataclasses.dataclass(config=config)(type("Drawn", (), body)), stored
    body |= {"__init__": init} if draw.random() < 0.4 else {}
    return type("Drawn", (BaseModel,), body | {"model_config": config}), stored


@pytest.mark.parametrize("seed", range(3))
def test_read_equals_the_validation_by_pydantic(seed: int) -> None:
    draw = random.Random(seed)
    for _ in range(12):
        model, stored = drawn_model(draw, 2, is_top=True)
        expected = model.model_validate(stored)
        assert ModelMapping(model, "exact", "things").read({"_id": 1, **stored}) == expected, stored


def test_field_that_pydantic_finds_only_by_name_is_read_or_refused() -> None:
    @dataclasses.dataclass
    class Line:
        unit_cents: int = 0

    class Order(BaseModel, alias_generator=to_camel):
        first_line: Line
        city: str = Field("", validation_alias=AliasPath("address", "city"))

    class WithInit(Order):
        def __init__(self, **given: Any) -> None:
            super().__init__(**given)

    class Named(WithInit, validate_by_name=True):
        pass

    for model in (Order, Named):
        order = holding(model, {"firstLine": {"unit_cents": 5}, "city": "Oslo"}).find_one()
        assert (order.first_line, order.city) == (Line(5), "Oslo")
    with pytest.raises(zkv.InvalidRequest, match="validate_by_name=True"):
        database(Shop()).collection("orders", WithInit)


def test_field_that_pydantic_takes_from_another_is_refused_or_filtered_so() -> None:
    class Hidden(BaseModel):
        name: str
        title: str = Field(validation_alias="name")

    class Fallback(BaseModel):
        name: str
        title: str = Field("", validation_alias=AliasChoices("title", "name"))

    with pytest.raises(zkv.InvalidRequest, match="another field"):
        database(Shop()).collection("things", Hidden)
    assert [one.title for one in holding(Fallback, {"name": "a"}).find({"title": "a"})] == ["a"]


@pytest.mark.parametrize(
    ("kind", "value", "path"),
    [
        (Box[date], Box(DAY), "part.item"),
        (Box[Box[date]], Box(Box(DAY)), "part.item.item"),
        (Crate[date], Crate([DAY]), "part.item"),
        (Entry[date], {"item": DAY}, "part.item"),
        (Parcel[date], Parcel(DAY), "part.item"),
        (Packet[date], Packet(DAY), "part.item"),
        (Single[date], Single(DAY), "part.0"),
    ],
)
def test_type_parameter_has_its_argument(kind: Any, value: Any, path: str) -> None:
    model = dataclasses.make_dataclass("Thing", [("id", int), ("part", kind)])
    things = database(Shop()).collection("things", model, indexes=[path])
    things.insert_one(model(1, value))
    things.update_one({"id": 1}, {"$set": {"part": value}})
    assert things.find({path: "2026-05-01"}).to_list() == [model(1, value)]
    with pytest.raises(zkv.CodecError):
        things.count_documents({path: 5})


def test_alias_of_a_type_has_its_argument() -> None:
    things = holding(pydantic.create_model("Thing", days=(Items[date], ...)), {"days": [STORED_DAY]})
    assert things.count_documents({"days": "2026-05-01"}) == 1


def test_validator_gets_the_stored_text_of_an_enum() -> None:
    color = Annotated[Enum("Color", {"RED": "red"}), pydantic.BeforeValidator(lambda text: text.lower())]
    things = holding(pydantic.create_model("Thing", color=(color, ...)), {"color": "red"}, {"color": "RED"})
    assert [one.color.name for one in things.find()] == ["RED", "RED"]


def test_older_pydantic_is_refused_with_the_version_to_install(monkeypatch: pytest.MonkeyPatch) -> None:
    class Thing(BaseModel):
        id: int

    monkeypatch.setattr(pydantic, "VERSION", "2.10.6")
    with pytest.raises(zkv.InvalidRequest, match=r"pydantic>=2\.11"):
        database(Shop()).collection("things", Thing)
