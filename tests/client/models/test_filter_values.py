"""The value of a filter gets the type of its field, or is refused, wherever it is compared."""

from dataclasses import dataclass, field
from datetime import date, time, timedelta
from decimal import Decimal
from enum import Enum, IntFlag
from ipaddress import IPv4Address
from typing import Annotated, Any, Literal
from uuid import UUID, uuid4

import pytest
from bson import Decimal128
from pydantic import AfterValidator, BaseModel, Field, SecretStr, create_model

import zkv
from tests.client.models.memory_database import database, holding
from tests.documents.store.shop import Shop


class Status(Enum):
    OPEN = "open"
    CLOSED = "closed"


class Rights(IntFlag):
    READ = 1
    WRITE = 2


@dataclass
class Line:
    count: int


@dataclass
class Ticket:
    id: int
    number: int
    sizes: list[int]
    lines: list[Line]
    first: Line
    last: Line | None = None
    title: str = "a"
    status: Status = Status.OPEN
    level: Literal[1, 2] = 1
    rights: Rights = Rights.READ | Rights.WRITE
    is_paid: bool = False
    share: float = 0.5
    took: timedelta = timedelta(seconds=2)
    at: time = time(10)
    token: UUID = field(default_factory=uuid4)
    counts: dict[str, int] = field(default_factory=dict)


@pytest.fixture
def tickets() -> Any:
    tickets = database(Shop()).collection("tickets", Ticket)
    tickets.insert_many([Ticket(n, n, [n, 9], [Line(n)], Line(n), counts={"a": n}) for n in range(3)])
    return tickets


def found(tickets: Any, filter: Any) -> list[int]:
    ids = sorted(one.id for one in tickets.find(filter))
    assert sorted(one["id"] for one in tickets.aggregate([{"$match": filter}])) == ids
    return ids


def conditions(value: Any) -> list[tuple[Any, list[int]]]:
    """Filters with a value that stands for 1, and the ids that they find."""
    return [
        *(({path: value}, [1]) for path in ("id", "_id", "number", "sizes", "lines.count", "first.count")),
        ({"number": {"$ne": value}}, [0, 2]),
        ({"number": {"$in": [value, 2]}}, [1, 2]),
        ({"number": {"$nin": [value]}}, [0, 2]),
        ({"number": {"$gte": value}}, [1, 2]),
        ({"number": {"$not": {"$lt": value}}}, [1, 2]),
        ({"$nor": [{"number": {"$eq": value}}]}, [0, 2]),
        ({"sizes": {"$all": [value, 9]}}, [1]),
        ({"sizes": {"$elemMatch": {"$lte": value}}}, [0, 1]),
        ({"lines": {"$elemMatch": {"count": value}}}, [1]),
        ({"lines": {"$all": [{"$elemMatch": {"count": value}}]}}, [1]),
    ]


def test_text_gets_the_type_of_its_field_in_each_operator(tickets: Any) -> None:
    for filter, ids in [
        *conditions("1"),
        ({"sizes": ["1", "9"]}, [1]),
        ({"first": {"count": "1"}}, [1]),
        ({"counts.a": "1"}, [1]),
        ({"$expr": {"$ne": ["$number", "1"]}}, [0, 2]),
        ({"$expr": {"$lt": ["1", "$number"]}}, [2]),
        ({"$expr": {"$in": ["$number", ["1", "2"]]}}, [1, 2]),
    ]:
        assert found(tickets, filter) == ids, filter
    texts = {"status": "open", "level": "1", "rights": "3", "is_paid": "false", "share": "0.5", "took": "PT2S"}
    assert found(tickets, texts | {"at": "10:00"}) == [0, 1, 2]


@pytest.mark.parametrize("value", ["one", True, date(2026, 5, 1)])
def test_other_value_is_refused_in_each_operator(tickets: Any, value: Any) -> None:
    for filter, _ in conditions(value):
        with pytest.raises(zkv.CodecError, match=r"\$exists.*raw.*migration"):
            tickets.delete_many(filter)
        with pytest.raises(zkv.CodecError):
            tickets.aggregate([{"$sort": {"id": 1}}, {"$match": filter}])
    with pytest.raises(zkv.CodecError):
        tickets.delete_many({"$expr": {"$ne": ["$number", value]}})
    assert tickets.count_documents({}) == 3


def test_value_that_its_field_never_has_is_refused(tickets: Any) -> None:
    wrong = {"status": "opne", "level": 3, "title": 7, "is_paid": 1, "at": "noon", "token": 5, "first": 1}
    for name, value in [*wrong.items(), ("number", [1, 2]), ("number", {1, 2}), ("number", {"$regex": "1"})]:
        with pytest.raises(zkv.CodecError, match=name):
            tickets.count_documents({name: value})
    with pytest.raises(zkv.CodecError, match="title cannot be None"):
        tickets.update_many({"title": {"$in": [None, "a"]}}, {"$set": {"title": "b"}})


def test_operator_of_arrays_is_refused_on_another_field(tickets: Any) -> None:
    for filter in ({"number": {"$size": 1}}, {"first": {"$elemMatch": {"count": 1}}}, {"lines.count": {"$size": 1}}):
        with pytest.raises(zkv.CodecError, match="is no array"):
            tickets.count_documents(filter)
    assert found(tickets, {"sizes": {"$size": 2}}) == [0, 1, 2]
    pipeline = [{"$project": {"counts": "$lines.count"}}, {"$match": {"counts": {"$size": 1}}}]
    assert len(tickets.aggregate(pipeline).to_list()) == 3


def test_numbers_and_bounds_stay_as_they_are(tickets: Any) -> None:
    assert found(tickets, {"number": {"$gt": 0.5, "$lt": Decimal("1.5")}}) == [1]
    assert found(tickets, {"number": 1.5}) == []
    assert found(tickets, {"status": {"$gt": "a", "$regex": "^o"}, "level": {"$gt": 0}, "at": {"$lt": "11"}}) == [
        0,
        1,
        2,
    ]


def test_none_is_allowed_where_a_value_can_be_missing(tickets: Any) -> None:
    assert found(tickets, {"last": None, "last.count": None, "counts.b": None, "lines.5.count": None}) == [0, 1, 2]
    assert found(tickets, {"token": None}) == []
    group = {"$group": {"_id": None, "most": {"$max": "$last.count"}}}
    assert tickets.aggregate([group, {"$match": {"most": None}}]).to_list() == [{"_id": None, "most": None}]


def test_conditions_of_updates_get_the_type_too(tickets: Any) -> None:
    tickets.update_one({"id": 0}, {"$pull": {"sizes": "9", "lines": {"count": {"$lt": "1"}}}})
    tickets.update_one({"id": 1}, {"$pullAll": {"sizes": ["1"]}})
    tickets.update_one({"id": 2}, {"$set": {"sizes.$[a]": 5}}, array_filters=[{"a": {"$ne": "9"}}])
    assert [(one.sizes, len(one.lines)) for one in tickets.find().sort("id")] == [([0], 0), ([9], 1), ([5, 9], 1)]
    for value in ("one", None):
        for update in ({"$pull": {"sizes": {"$lt": value}}}, {"$pullAll": {"sizes": [value]}}):
            with pytest.raises(zkv.CodecError):
                tickets.update_many({}, update)
        with pytest.raises(zkv.CodecError):
            tickets.update_many({}, {"$set": {"lines.$[a].count": 1}}, array_filters=[{"a.count": value}])


def test_each_variant_of_a_union_gets_its_own_type() -> None:
    class Text(BaseModel):
        kind: Literal["text"]
        value: str

    class Number(BaseModel):
        kind: Literal["number"]
        value: int

    class Day(BaseModel):
        kind: Literal["day"]
        value: date

    class Answer(BaseModel):
        id: int
        to: Text | Number | Day

    values = {"text": "3", "number": 3, "day": "2026-05-01"}
    answers = holding(Answer, *({"to": {"kind": kind, "value": value}} for kind, value in values.items()))
    assert found(answers, {"to.value": "3"}) == [0, 1]
    assert found(answers, {"to.value": {"$ne": "3"}}) == [2]
    assert found(answers, {"to.value": {"$in": ["2026-05-01", 3]}}) == [1, 2]
    with pytest.raises(zkv.CodecError, match="several types"):
        answers.count_documents({"to.value": {"$gt": "2"}})


def test_float_finds_a_decimal_in_a_union_and_a_secret_takes_only_text() -> None:
    class Offer(BaseModel):
        price: Decimal | date
        code: SecretStr

    offers = holding(Offer, {"price": Decimal128("9.9"), "code": "1"})
    assert offers.count_documents({"price": 9.9, "code": "1"}) == 1
    with pytest.raises(zkv.CodecError, match="code"):
        offers.count_documents({"code": 1})


def test_no_validator_or_constraint_runs() -> None:
    class Even(BaseModel):
        number: Annotated[int, Field(gt=0), AfterValidator(lambda number: number // 2 * 2)]

    evens = holding(Even, {"number": 2})
    assert [evens.count_documents({"number": one}) for one in ("2", "3", "-1")] == [1, 0, 0]


@pytest.mark.parametrize("condition", [None, {"$in": [None]}, {"$gte": None}])
def test_asking_for_none_is_refused_for_a_required_field(tickets: Any, condition: Any) -> None:
    with pytest.raises(zkv.CodecError, match=r"\$exists.*raw.*migration"):
        tickets.delete_many({"number": condition})


def test_excluding_none_holds_for_a_required_field(tickets: Any) -> None:
    for condition in ({"$ne": None}, {"$nin": [None]}, {"$not": {"$eq": None}}):
        assert found(tickets, {"number": condition}) == [0, 1, 2]
    assert found(tickets, {"$expr": {"$ne": ["$number", None]}}) == [0, 1, 2]


def test_range_of_addresses_is_refused() -> None:
    hosts = holding(create_model("Host", address=IPv4Address), {"address": "10.0.0.10"})
    for bound in (IPv4Address("10.0.0.9"), "10.0.0.9"):
        with pytest.raises(zkv.CodecError, match="not its address"):
            hosts.count_documents({"address": {"$gte": bound}})
    assert hosts.count_documents({"address": {"$in": ["10.0.0.9", "10.0.0.10"]}}) == 1
    assert hosts.count_documents({"address": IPv4Address("10.0.0.10")}) == 1


def test_sum_skips_no_invalid_document() -> None:
    orders = holding(create_model("Order", name=str, total=Decimal), {"name": "a", "total": "19.90"}, {"total": "5"})
    with pytest.raises(zkv.CodecError, match="is not a valid Order"):
        orders.aggregate([{"$group": {"_id": None, "sum": {"$sum": "$total"}}}]).to_list()


@dataclass
class Sale:
    who: str
    total: int


@pytest.mark.parametrize(
    "computed",
    [
        "$sum",
        {"$add": ["$sum", 0.5]},
        {"$divide": ["$sum", 1]},
        {"$ifNull": ["$sum", 0]},
        {"$multiply": [{"$size": "$all"}, 6]},
        {"$map": {"input": "$all", "in": {"$add": ["$$this", 1]}}},
    ],
)
def test_text_beside_a_computed_number_is_a_number(computed):
    sales = database(Shop()).collection("sales", Sale)
    sales.insert_many([Sale("a", 5), Sale("a", 20), Sale("b", 2)])
    group = {"$group": {"_id": "$who", "sum": {"$sum": "$total"}, "all": {"$push": "$total"}}}

    def matching(condition):
        stages = [group, {"$set": {"n": computed}}, {"$match": {"n": condition}}]
        return [one["_id"] for one in sales.aggregate(stages)]

    assert matching({"$gte": "10"}) == matching({"$gte": "9.5"}) == matching({"$gte": 10}) == ["a"]
    with pytest.raises(zkv.ZkvError, match="not a valid int or float"):
        matching({"$gte": "ten"})


def test_text_stays_a_text_beside_a_value_that_can_be_one():
    sales = database(Shop()).collection("sales", Sale)
    sales.insert_many([Sale("a", 5), Sale("b", 20)])
    label = {"$cond": [{"$gt": ["$total", 10]}, {"$add": ["$total", 1]}, {"$toString": "$total"}]}
    assert [one["who"] for one in sales.aggregate([{"$set": {"n": label}}, {"$match": {"n": "5"}}])] == ["a"]
