"""A filter tests what the model reads, however its defaults and conversions are declared."""

import itertools
import warnings
from dataclasses import dataclass, field
from datetime import UTC, date, datetime
from enum import Enum
from typing import Annotated, Any, TypeAliasType
from uuid import UUID, uuid4

import pydantic
import pytest
from pydantic import BaseModel, BeforeValidator, EmailStr, Field, RootModel, create_model, model_validator

import zkv
from tests.client.models.memory_database import build_guard_indexes, database, holding, migrate
from tests.documents.store.shop import Shop

ROLE = "user"
AS_TEXT = Annotated[str, BeforeValidator(str)]
INDEXES = pytest.mark.parametrize("indexes", [[], ["value"], [zkv.Index("value", sparse=True)]])


class Lenient(Enum):
    OTHER = "other"

    @classmethod
    def _missing_(cls, value: object) -> "Lenient":
        return cls.OTHER


@dataclass
class Part:
    code: AS_TEXT


class Initialized(BaseModel):
    value: str

    def __init__(self, **given: Any) -> None:
        super().__init__(**{"value": "7", **given})


class Ranked(BaseModel):
    id: int
    rank: int = 0


with warnings.catch_warnings(action="ignore"):

    class OldStyle(BaseModel):
        value: str
        _convert = pydantic.validator("value", pre=True)(lambda value: str(value))


def model(kind: Any, info: Any = ..., **config: Any) -> Any:
    return create_model("Model", value=(kind, info), __config__=config)


@INDEXES
@pytest.mark.parametrize(
    ("kind", "stored", "value"),
    [
        (model(int, Field("7", validate_default=True)), {}, 7),
        (model(Annotated[str | None, pydantic.AfterValidator(str)], None, validate_default=True), {}, "None"),
        (model(str | None, None, coerce_numbers_to_str=True), {"value": 7}, "7"),
        (model(list[str], coerce_numbers_to_str=True), {"value": [7]}, "7"),
        (model(str, Field(coerce_numbers_to_str=True)), {"value": 7.5}, "7.5"),
        (model(TypeAliasType("Text", AS_TEXT)), {"value": None}, "None"),
        (model(RootModel[AS_TEXT]), {"value": [7]}, "[7]"),
        (model(Lenient), {"value": None}, Lenient.OTHER),
        (model(list[str], Field(default_factory=lambda: ["user"])), {}, "user"),
        (OldStyle, {"value": True}, "True"),
        (Initialized, {}, "7"),
    ],
)
def test_filter_finds_what_a_read_returns(kind: Any, stored: Any, value: Any, indexes: Any) -> None:
    assert holding(kind, stored, indexes=indexes).count_documents({"value": value}) == 1


def test_validator_within_a_plain_dataclass_counts() -> None:
    things = holding(model(Part), {"value": {"code": 7}}, indexes=["value.code"])
    assert things.count_documents({"value.code": "7"}) == 1


def test_id_that_a_read_converts_is_found() -> None:
    things = holding(create_model("Model", id=(str, Field(coerce_numbers_to_str=True))), {})
    assert things.find_one({"id": "0"}).id == things.find_one({"id": "0"}).id == "0"


@INDEXES
@pytest.mark.parametrize("factory", [date.today, uuid4, lambda: [ROLE], lambda: datetime.now(UTC)])
@pytest.mark.parametrize("missing", [None, {"$in": [None]}])
def test_field_with_a_factory_is_backfilled_by_none(factory: Any, missing: Any, indexes: Any) -> None:
    kind = model(type(factory()), Field(default_factory=factory))
    things = database(Shop()).collection("things", kind, indexes=indexes, times="utc")
    things.raw.insert_one({})
    updates = [things.update_many({"value": missing}, {"$set": {"value": factory()}}) for _ in range(2)]
    assert [one.modified_count for one in updates] == [1, 0]


def test_optional_field_with_a_steady_factory_is_not_none() -> None:
    things = holding(model(str | None, Field(default_factory=lambda: "user")), {})
    assert things.delete_many({"value": {"$in": [None, "banned"]}}).deleted_count == 0


def test_test_for_none_changes_no_other_condition() -> None:
    things = holding(model(str, Field(default_factory=lambda: "n")), {})
    old, never = {"value": {"$lt": "m"}}, {"value": None, "_id": -1}
    assert things.count_documents({"$or": [never, {"value": {"$gt": "m"}}]}) == 1
    assert things.count_documents({"$or": [never, old]}) == things.count_documents({"$nor": [{"value": None}]}) == 0


@pytest.mark.parametrize(("factory", "path"), [(list, "value"), (lambda: [0], "value"), (lambda: [], "value.rank")])  # noqa: PIE807
def test_query_reads_no_documents_whose_factory_cannot_match(factory: Any, path: str) -> None:
    kind, match = (list[int], [7]) if path == "value" else (list[Ranked], [{"id": 1, "rank": 7}])
    things = holding(model(kind, Field(default_factory=factory)), *[{}] * 250, {"value": match})
    things.raw.create_index(path)
    build_guard_indexes(things)
    assert things.find({path: 7}).explain()["executionStats"]["totalDocsExamined"] == 1


@pytest.mark.parametrize("factory", [list, lambda: []])  # noqa: PIE807
def test_empty_default_is_not_none(factory: Any) -> None:
    things = holding(model(list[str] | None, Field(default_factory=factory)), {})
    assert (things.count_documents({"value": None}), things.count_documents({"value": []})) == (0, 1)


def test_factory_is_not_called_while_no_document_lacks_its_field() -> None:
    numbered = model(int, Field(default_factory=itertools.count(1).__next__))
    things = database(Shop()).collection("things", numbered, indexes=["value"])
    for _ in range(3):
        things.insert_one(numbered())
        things.find_one({"value": {"$gt": 0}}, sort="value")
    assert things.distinct("value") == [1, 2, 3]


@pytest.mark.parametrize("factory", [lambda: UUID(int=5), uuid4])
def test_page_over_the_defaults_of_a_factory_reads_few_documents(factory: Any) -> None:
    things = holding(model(UUID, Field(default_factory=factory)), *[{}] * 150, indexes=["value"])
    assert things.find(sort="value", limit=3).explain()["executionStats"]["totalDocsExamined"] < 10


def test_email_address_is_converted_in_filters_and_updates() -> None:
    kind = create_model("Model", value=EmailStr, others=(list[EmailStr], []))
    things = database(Shop()).collection("things", kind, indexes=["value"])
    things.insert_one(kind(value="Ada@Example.org"))
    assert things.find_one({"value": "no address"}) is None
    things.update_one({"value": {"$in": ["Ada@Example.org"]}}, {"$push": {"others": "Bob@Example.org"}})
    things.update_one({"others": "Bob@EXAMPLE.org"}, {"$set": {"value": "Cy@Example.org"}})
    assert things.find_one({"value": {"$gte": "Cy@"}}) == kind(value="Cy@example.org", others=["Bob@example.org"])


def test_default_that_cannot_be_stored_is_compared_or_refused() -> None:
    @dataclass
    class Visit:
        at: datetime = datetime(1970, 1, 1)
        count: int = 1

    @dataclass
    class User:
        id: int
        seen: datetime = datetime.min
        visits: list[Visit] = field(default_factory=list)

    new_year = datetime(2026, 1, 1, tzinfo=UTC)
    users = holding(User, {"visits": [{}]}, {"seen": new_year}, indexes=["seen"])
    assert [one.id for one in users.find({"seen": {"$lt": new_year}})] == [0]
    with pytest.raises(zkv.DocumentError, match="cannot compare or store"):
        users.count_documents({"visits.at": {"$lt": new_year}})
    assert [one.id for one in users.find({"visits.count": 1})] == [0]
    assert [one.id for one in users.find({"seen": {"$exists": False}})] == [0]


def test_update_removes_a_leftover_that_would_undo_it_and_says_nothing_new() -> None:
    class Person(BaseModel):
        first: str = ""
        last: str

        @model_validator(mode="before")
        @classmethod
        def split(cls, given: Any) -> Any:
            return (
                given | dict(zip(("first", "last"), given["name"].split(), strict=True)) if "name" in given else given
            )

    people = holding(Person, {"name": "Ann Lee", "first": "Ann", "last": "Lee", "paid": True}, {"name": "Bo Li"})
    people.update_one({"first": "Ann"}, {"$set": {"last": "Poe"}})
    assert people.raw.find_one() == {"_id": 0, "first": "Ann", "last": "Poe", "paid": True}
    with pytest.raises(zkv.DocumentError):
        people.update_one({"first": "Bo"}, {"$set": {"last": "Wu"}})


@pytest.mark.parametrize("creator", ["insert", "upsert", "index", "migration"])
@pytest.mark.parametrize("call", ["find_one", "delete_one"])
def test_miss_by_id_takes_one_round_trip_until_an_id_is_text(creator: str, call: str) -> None:
    shop, sent = Shop(), []
    things = database(shop).collection("things", Ranked, indexes=["rank"] if creator == "index" else [])
    if creator == "upsert":
        things.replace_one({"id": 1}, Ranked(id=1), upsert=True)
    elif creator == "migration":
        things.raw.insert_one({"_id": 1})
        migrate(things)
    else:
        things.insert_one(Ranked(id=1))
    assert things.find_one({"id": 1})
    ask, shop.memory.ask = shop.memory.ask, lambda request: sent.append(request) or ask(request)
    getattr(things, call)({"id": 7})
    assert len(sent) == 1
    database(shop).things.insert_one({"_id": "007"})
    assert getattr(things, call)({"id": 7}) in (Ranked(id=7), (1,))
