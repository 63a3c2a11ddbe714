"""The values that an update writes are validated as their fields, as the usual PATCH routes need."""

import re
from dataclasses import replace
from datetime import date
from fractions import Fraction
from pathlib import Path
from types import GenericAlias
from typing import Annotated, Any, NamedTuple

import pytest
from pydantic import (
    AfterValidator,
    BaseModel,
    Field,
    NameEmail,
    ValidationInfo,
    computed_field,
    create_model,
    model_validator,
)
from pydantic.alias_generators import to_camel

import zkv
from tests.client.models.carts import Cart, Line
from tests.client.models.memory_database import holding


class Base(BaseModel, str_strip_whitespace=True, alias_generator=to_camel, validate_by_name=True):
    pass


class Address(Base):
    city_name: str
    country: str = "NO"

    @computed_field
    def one_line(self) -> str:
        return f"{self.city_name}, {self.country}"


class Point(NamedTuple):
    x: int


class User(Base):
    id: int | None = None
    first_name: str
    age: int = Field(0, ge=0)
    pin: int = Field(0, strict=True)
    born: date | None = None
    address: Address | None = None
    earlier: list[Address] = []
    tags: set[Annotated[str, AfterValidator(str.lower)]] = set()
    notes: dict[str, str] = {}
    at: Point | None = None
    friend: "User | None" = None

    @computed_field
    def short_name(self) -> str:
        return self.first_name[:1]


ROME = Address(city_name="Rome")


@pytest.fixture
def users() -> Any:
    return holding(User, {"firstName": "Bo", "address": {"cityName": "Oslo"}, "earlier": [{"cityName": "Oslo"}]})


@pytest.mark.parametrize(
    ("update", "changed"),
    [
        ({"$set": {"first_name": "Ada ", "age": "7"}}, {"first_name": "Ada", "age": 7}),
        ({"$set": {"address.cityName": " Rome"}}, {"address": ROME}),
        ({"$set": {"address": {"city_name": "Rome "}}}, {"address": ROME}),
        ({"$set": {"earlier.$[].city_name": "Rome "}}, {"earlier": [ROME]}),
        ({"$set": {"earlier.0": ROME.model_dump()}}, {"earlier": [ROME]}),
        ({"$set": {"notes.a": " b", "tags": ["A", "a"]}}, {"notes": {"a": "b"}, "tags": {"a"}}),
        ({"$set": {"friend": {"first_name": "Al "}}}, {"friend": User(first_name="Al")}),
        ({"$set": {"at": ["1"]}}, {"at": Point(1)}),
        ({"$addToSet": {"tags": "A "}}, {"tags": {"a"}}),
        ({"$push": {"earlier": {"$each": [{"city_name": "Rome"}], "$slice": -1}}}, {"earlier": [ROME]}),
        ({"$set": {"short_name": "X"}}, {}),
    ],
)
def test_update_stores_what_the_field_makes_of_a_value(users: Any, update: Any, changed: Any) -> None:
    wanted = users.find_one().model_copy(update=changed)
    assert users.find_one_and_update({}, update, return_document=True) == wanted
    assert users.count_documents({"first_name": wanted.first_name, "address": wanted.address}) == 1


@pytest.mark.parametrize("options", [{}, {"mode": "json", "by_alias": True}])
def test_dump_with_computed_fields_and_without_an_id_can_be_set(users: Any, options: Any) -> None:
    new = User(first_name="Ada", born=date(1815, 12, 10), address=ROME, earlier=[ROME])
    users.update_one({"id": 0}, {"$set": new.model_dump(**options)})
    assert users.find_one() == new.model_copy(update={"id": 0})
    assert users.raw.find_one()["address"] == {"cityName": "Rome", "country": "NO"}


def test_copy_with_dicts_for_models_is_saved(users: Any) -> None:
    patch = User(first_name="Ada", address=ROME, earlier=[ROME]).model_dump(exclude_unset=True)
    users.replace_one({"id": 0}, users.find_one().model_copy(update=patch))
    assert users.find_one() == User(id=0, first_name="Ada", address=ROME, earlier=[ROME])


def test_saved_model_is_not_validated_twice() -> None:
    model = create_model("Price", euros=Annotated[int, AfterValidator(lambda cents: cents // 100)])
    with pytest.raises(zkv.CodecError, match="a read would return"):
        holding(model, {"euros": 0}).insert_one(model(euros=5_000))


def test_dataclass_takes_a_dict_for_a_nested_one() -> None:
    carts = holding(Cart, {})
    carts.replace_one({}, replace(carts.find_one(), lines=[{"sku": "a"}]))
    carts.update_one({}, {"$push": {"lines": {"sku": "b"}}, "$set": {"by_name": {"c": {"sku": "c"}}}})
    assert carts.find_one() == Cart(0, [Line("a"), Line("b")], {"c": Line("c")})


@pytest.mark.parametrize("changes", [{"age": -1}, {"address": {"city_name": "Rome", "contry": "IT"}}, {"pin": "1"}])
def test_invalid_value_is_still_refused(users: Any, changes: Any) -> None:
    before = users.raw.find_one()
    with pytest.raises((zkv.DocumentError, zkv.CodecError)):
        users.update_one({}, {"$set": changes})
    with pytest.raises(zkv.CodecError):
        users.replace_one({}, users.find_one().model_copy(update=changes))
    assert users.raw.find_one() == before


def with_unit(value: str, info: ValidationInfo) -> str:
    return value if " " in value else f"{value} {(info.data or {}).get('unit', 'g')}"


class Parsed(BaseModel):
    value: int

    @model_validator(mode="before")
    @classmethod
    def to_cents(cls, data: Any) -> Any:
        return data | {"value": int(data["value"]) * 100} if isinstance(data["value"], str) else data


@pytest.mark.parametrize(
    ("model", "stored"),
    [
        (create_model("Weight", unit=str, value=Annotated[str, AfterValidator(with_unit)]), "1 kg"),
        (create_model("Hashed", value=Annotated[str, AfterValidator(lambda text: text + "#")]), "1"),
        (Parsed, 100),
    ],
)
def test_validator_that_needs_other_fields_or_changes_its_own_result_is_refused(model: Any, stored: Any) -> None:
    with pytest.raises(zkv.DocumentError, match="write the value that the model makes of it"):
        holding(model, {"unit": "kg", "value": stored}).update_one({}, {"$set": {"value": "5"}})


def test_validation_hides_no_changed_class_and_keeps_a_serialized_value() -> None:
    model = create_model("Thing", place=(Path | str, ""), share=Fraction)
    things = holding(model, {"share": "1/2"})
    with pytest.raises(zkv.CodecError, match="as str"):
        things.insert_one(model(place=Path("a"), share=1))
    things.update_one({}, {"$set": {"share": "1/3"}})
    assert things.find_one().share == Fraction(1, 3)


@pytest.mark.parametrize(
    ("first", "second"),
    [
        (NameEmail("Ann", "ann@example.com"), NameEmail("Bo", "bo@example.com")),
        (Fraction(1, 2), Fraction(1, 3)),
        (re.compile("^a"), re.compile("(?i)b")),
    ],
)
def test_value_that_is_stored_as_text_is_inserted_set_and_pushed(first: Any, second: Any) -> None:
    model: Any = create_model("Thing", one=type(first), many=GenericAlias(list, type(first)))
    things = holding(model, {"one": getattr(first, "pattern", str(first)), "many": []})
    things.insert_one(model(one=first, many=[]))
    things.update_many({}, {"$set": {"one": second}, "$push": {"many": first}})
    assert things.find().to_list() == [model(one=second, many=[first])] * 2


def test_pattern_is_compared_as_a_value_and_loses_no_flags() -> None:
    model: Any = create_model("Rule", pattern=re.Pattern)
    rules = holding(model, {"pattern": "^a"}, {"pattern": "ab"})
    for wanted in (re.compile("^a"), "^a"):
        assert rules.find({"pattern": wanted}).to_list() == [model(pattern="^a")]
    with pytest.raises(zkv.CodecError, match="lacks its flags"):
        rules.update_one({}, {"$set": {"pattern": re.compile("a", re.IGNORECASE)}})
