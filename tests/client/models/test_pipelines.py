"""The names, values, results and refusals of a typed collection's `aggregate`."""

from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from enum import Enum, IntEnum
from pathlib import PurePosixPath
from typing import Any, Literal
from uuid import UUID

import msgspec
import pytest
from pydantic import BaseModel, ConfigDict, Field

import zkv
from tests.client.models.memory_database import database, holding
from tests.documents.store.shop import Shop
from zkv.client.models.mapping import ModelMapping
from zkv.documents.store.layout.collection import Namespace

MAY, JUNE, NOON, TENANT = date(2026, 5, 1), date(2026, 6, 1), datetime(2026, 5, 1, 12, tzinfo=UTC), UUID(int=7)


class Status(Enum):
    OPEN = "open"
    DOLLARS = "$total"


class Rank(IntEnum):
    LOW = 0


class Place(BaseModel):
    model_config = ConfigDict(validate_by_name=True)

    town: str = Field(alias="city")
    floor: int = 0


class Sale(BaseModel):
    model_config = ConfigDict(validate_by_name=True)

    id: int
    due: date = Field(default=MAY, alias="d")
    total: Decimal = Decimal(600)
    discount: Decimal | None = None
    status: Status = Status.OPEN
    tenant: UUID = TENANT
    at: datetime = NOON
    took: timedelta = timedelta(seconds=90)
    file: PurePosixPath = PurePosixPath("/a")
    place: Place | None = None
    stops: list[Place] = []
    labels: dict[str, int] = {}


OSLO, ROME = {"town": "Oslo", "floor": 0}, {"town": "Rome", "floor": 2}
COUNT = 150
# With this index of `d`, a `$group` can jump from group to group in the usual one.
ARRAYS = {"name": "arrays", "partialFilterExpression": {"d": {"$type": "array"}}}
FIRST = {"$match": {"id": 0}}
SUM = {"$group": {"_id": "$due", "sum": {"$sum": "$total"}}}


@pytest.fixture(scope="module")
def sales() -> Any:
    """An old sale that lacks most fields, and a new one."""
    sales = holding(
        Sale, {"place": {"city": "Oslo"}, "stops": [{"city": "Rome", "floor": 2}, {"city": "Oslo"}], "x": 1}
    )
    sales.insert_one(Sale(id=1, due=JUNE, total=Decimal(626)))
    return sales


def test_a_sum_counts_the_default_except_through_raw(sales: Any) -> None:
    pipeline = [{"$group": {"_id": None, "sum": {"$sum": "$total"}}}]
    assert sales.aggregate(pipeline).to_list() == [{"_id": None, "sum": Decimal(1226)}]
    assert [str(one["sum"]) for one in sales.raw.aggregate(pipeline)] == ["626"]


def test_whole_documents_are_the_read_models(sales: Any) -> None:
    models = sales.find().to_list()
    assert sales.aggregate([], into=Sale).to_list() == models
    assert sales.aggregate([]).to_list() == [one.model_dump() for one in models]
    assert sales.aggregate([{"$sample": {"size": 2}}, {"$sort": {"id": 1}}], into=Sale).to_list() == models


@pytest.mark.parametrize(
    ("expression", "expected"),
    [
        ("$at", NOON),
        ("$$ROOT.place.city", "Oslo"),
        ("$stops.town", ["Rome", "Oslo"]),
        ([JUNE, MAY], [JUNE, MAY]),
        (Status.DOLLARS, Status.DOLLARS),
        (Rank.LOW, Rank.LOW),
        ({"$eq": [{"$literal": {2026: MAY}}, {2026: "$due"}]}, True),
        ({"$literal": {"price": Decimal(1), "place": Place(town="Oslo")}}, {"price": Decimal(1), "place": OSLO}),
        ({"$sum": "$discount"}, Decimal(0)),
        ({"$add": ["$took", timedelta(seconds=30)]}, timedelta(minutes=2)),
        ({"$sum": {"$cond": [True, "$took", 0]}}, timedelta(seconds=90)),
        ({"$add": [{"$divide": ["$took", timedelta(minutes=1)]}, {"$size": "$stops"}]}, 3.5),
        ({"$dateAdd": {"startDate": "$at", "unit": "second", "amount": {"$multiply": ["$took", 0]}}}, NOON),
        ({"$multiply": ["$took", 2]}, timedelta(minutes=3)),
        ({"$multiply": ["$took", Decimal("0.5")]}, timedelta(seconds=45)),
        ({"$zip": {"inputs": ["$stops", [1, 2]]}}, [[ROME, 1], [OSLO, 2]]),
        ({"$eq": ["$tenant", str(TENANT)]}, True),
        ({"$eq": ["$place", Place(town="Oslo")]}, True),
        ({"$eq": ["$place", OSLO]}, True),
        ({"$in": ["$status", [Status.OPEN]]}, True),
        ({"$in": ["Rome", "$stops.town"]}, True),
        ({"$gt": [NOON + timedelta(microseconds=1), "$at"]}, True),
        ({"$dateDiff": {"startDate": "$due", "endDate": JUNE, "unit": "day"}}, 31),
        ({"$dateTrunc": {"date": "$at", "unit": "day"}}, datetime(2026, 5, 1, tzinfo=UTC)),
        ({"$first": "$stops"}, ROME),
        ({"$lastN": {"input": "$stops", "n": 1}}, [OSLO]),
        ({"$filter": {"input": "$stops", "as": "s", "cond": {"$eq": ["$$s.town", "Rome"]}}}, [ROME]),
        ({"$sortArray": {"input": "$stops", "sortBy": {"town": 1}}}, [OSLO, ROME]),
        ({"$reduce": {"input": "$stops", "initialValue": None, "in": "$$this"}}, OSLO),
        ({"$let": {"vars": {"p": "$place"}, "in": "$$p.town"}}, "Oslo"),
        ({"$getField": "due"}, MAY),
        ({"$getField": {"field": "town", "input": {"$last": "$stops"}}}, "Oslo"),
        ({"$objectToArray": "$place"}, [{"k": "town", "v": "Oslo"}, {"k": "floor", "v": 0}]),
        ({"$mergeObjects": ["$place", {"town": "Bern"}]}, {"town": "Bern", "floor": 0}),
        ({"$mergeObjects": "$stops"}, OSLO),
        ({"$concatArrays": ["$stops", [{"town": "Bern"}]]}, [ROME, OSLO, {"town": "Bern"}]),
        ({"$ifNull": ["$stops", []]}, [ROME, OSLO]),
        ({"$ifNull": ["$labels.any", "$place"]}, OSLO),
        ({"$cond": {"if": "$discount", "then": "$$REMOVE", "else": "$file"}}, PurePosixPath("/a")),
        ({"$switch": {"branches": [{"case": {"$lt": ["$due", JUNE]}, "then": "$due"}], "default": None}}, MAY),
    ],
    ids=str,
)
def test_an_expression_has_the_names_and_values_of_python(sales: Any, expression: Any, expected: Any) -> None:
    (result,) = sales.aggregate([FIRST, {"$project": {"_id": 0, "value": expression}}])
    assert result == {"value": expected}
    assert type(result["value"]) is type(expected)


@pytest.mark.parametrize(
    ("pipeline", "expected"),
    [
        ([FIRST, {"$project": {"id": 1}}], [{"id": 0}]),
        ([FIRST, {"$project": {"id": 0, "place": {"town": 1}}}], [{"place": {"town": "Oslo"}}]),
        ([FIRST, {"$project": {"_id": 0, "id": "$_id"}}, {"$match": {"id": 0}}], [{"id": 0}]),
        ([FIRST, {"$project": {"id": "$due"}}], [{"id": MAY}]),
        ([FIRST, {"$project": {"due": 1, "d": "$total"}}], [{"id": 0, "due": MAY, "d": 600}]),
        ([FIRST, SUM, {"$set": {"id": "$_id"}}, {"$unset": "_id"}], [{"id": MAY, "sum": 600}]),
        ([FIRST, SUM, {"$project": {"id": "$_id"}}], [{"id": MAY, "_id": MAY}]),
        ([SUM, {"$match": {"id": "2026-06-01", "sum": {"$gt": 600.5}}}], [{"_id": JUNE, "sum": 626}]),
        ([FIRST, {"$set": {"a.b": "$place"}}, {"$unset": "a.b.floor"}, {"$replaceWith": "$a.b"}], [{"town": "Oslo"}]),
        (
            [FIRST, {"$set": {"stops.town": "x"}}, {"$replaceRoot": {"newRoot": {"$last": "$stops"}}}],
            [OSLO | {"town": "x"}],
        ),
        (
            [
                {"$unwind": {"path": "$stops", "includeArrayIndex": "n"}},
                {"$match": {"n": 1}},
                {"$replaceWith": "$stops"},
            ],
            [OSLO],
        ),
        ([FIRST, {"$sortByCount": "$status"}], [{"_id": Status.OPEN, "count": 1}]),
        (
            [{"$bucket": {"groupBy": "$due", "boundaries": [MAY, JUNE], "default": "later"}}, {"$sort": {"_id": -1}}],
            [{"_id": MAY, "count": 1}, {"_id": "later", "count": 1}],
        ),
        ([{"$bucketAuto": {"groupBy": "$due", "buckets": 1}}], [{"_id": {"min": MAY, "max": JUNE}, "count": 2}]),
        (
            [{"$group": {"_id": 1, "top": {"$topN": {"n": 1, "sortBy": {"due": 1}, "output": "$place"}}}}],
            [{"_id": 1, "top": [OSLO]}],
        ),
        (
            [{"$facet": {"all": [{"$count": "n"}], "page": [FIRST, {"$project": {"due": 1}}]}}],
            [{"all": [{"n": 2}], "page": [{"id": 0, "due": MAY}]}],
        ),
        (
            [
                {
                    "$setWindowFields": {
                        "sortBy": {"due": 1},
                        "output": {
                            "sum": {"$sum": "$total", "window": {"documents": ["unbounded", 0]}},
                            "next": {"$shift": {"output": "$due", "by": 1}},
                            "rank": {"$rank": {}},
                        },
                    }
                },
                {"$project": {"id": 0, "sum": 1, "next": 1, "rank": 1}},
            ],
            [{"sum": 600, "next": JUNE, "rank": 1}, {"sum": 1226, "next": None, "rank": 2}],
        ),
    ],
    ids=str,
)
def test_later_stages_know_the_computed_fields(sales: Any, pipeline: Any, expected: Any) -> None:
    assert sales.aggregate(pipeline).to_list() == expected


@pytest.mark.parametrize(
    "pipeline",
    [
        [{"$match": {"totl": 1}}],
        [{"$group": {"_id": None, "sum": {"$sum": "$totl"}}}],
        [{"$project": {"totl": 1}}],
        [{"$unset": ["place.totl"]}],
        [{"$unwind": "$stops"}, {"$sortByCount": "$stops.totl"}],
        [{"$set": {"a": {"$map": {"input": "$stops", "in": "$$this.totl"}}}}],
        [SUM, {"$sort": {"total": 1}}],
        [{"$unset": "total"}, SUM],
        [{"$facet": {"a": [SUM]}}, {"$match": {"a.totl": 1}}],
        [{"$group": {"_id": None, "all": {"$push": "$$ROOT"}}}, {"$project": {"a": {"$sum": "$all.totl"}}}],
    ],
    ids=str,
)
def test_a_name_that_the_documents_lack_is_refused(sales: Any, pipeline: Any) -> None:
    with pytest.raises(zkv.CodecError, match=r"stage \d, \$\w+: there is no field `\S*tota?l`"):
        sales.aggregate(pipeline)


@pytest.mark.parametrize(
    "stage",
    [
        {"$out": "copies"},
        {"$merge": "things"},
        {"$lookup": {"from": "things", "localField": "id", "foreignField": "id", "as": "same"}},
        {"$unionWith": "things"},
        {"$redact": "$$DESCEND"},
        {"$set": {"end": {"$add": ["$at", "$took"]}}},
        {"$set": {"end": {"$add": [{"$ifNull": ["$at", "$due"]}, timedelta(days=30)]}}},
        {"$set": {"end": {"$add": ["$at", {"$ifNull": ["$took", 0]}]}}},
        {"$set": {"end": {"$add": ["$at", {"$multiply": ["$took", 2]}]}}},
        {"$set": {"end": {"$subtract": ["$$NOW", {"$abs": {"$divide": ["$took", 2]}}]}}},
        {"$set": {"late": {"$gt": [{"$subtract": ["$at", "$due"]}, {"$multiply": ["$took", 2]}]}}},
        {"$set": {"longer": {"$max": [{"$subtract": ["$at", "$due"]}, "$took"]}}},
        {"$set": {"late": {"$cond": ["$place", {"$subtract": ["$at", "$due"]}, timedelta(0)]}}},
        {"$set": {"end": {"$add": [{"$toDate": "$at"}, timedelta(hours=1)]}}},
        {"$match": {"$expr": {"$gt": [{"$subtract": ["$at", "$due"]}, timedelta(hours=1)]}}},
    ],
    ids=str,
)
def test_what_has_no_exact_translation_is_refused_with_the_advice_to_use_raw(sales: Any, stage: Any) -> None:
    with pytest.raises(zkv.CodecError, match="`raw`"):
        sales.aggregate([stage])


@pytest.mark.parametrize("name", ["$densify", "$misspelled"])
def test_a_stage_that_raw_lacks_too_is_refused_without_that_advice(sales: Any, name: str) -> None:
    with pytest.raises(zkv.CodecError, match="zkv does not support this stage") as caught:
        sales.aggregate([{name: {}}])
    assert "`raw`" not in str(caught.value)


def test_a_timedelta_is_not_added_to_a_field_that_can_be_a_date() -> None:
    @dataclass
    class Event:
        at: Any

    with pytest.raises(zkv.CodecError, match="stored as seconds"):
        holding(Event, {"at": NOON}).aggregate([{"$set": {"end": {"$add": ["$at", timedelta(hours=1)]}}}])


@dataclass
class Total:
    id: date
    sum: Decimal


class StrictTotal(BaseModel):
    model_config = ConfigDict(extra="forbid", validate_by_name=True)

    amount: Decimal = Field(alias="sum")


class Page(msgspec.Struct, rename="upper"):
    totals: list[Total]


def test_results_become_the_named_model(sales: Any) -> None:
    assert sales.aggregate([FIRST, SUM], into=Total).to_list() == [Total(MAY, Decimal(600))]
    assert sales.aggregate([FIRST, SUM], into=StrictTotal).to_list() == [StrictTotal(amount=Decimal(600))]
    assert sales.aggregate([{"$facet": {"totals": [FIRST, SUM]}}], into=Page).to_list() == [
        Page([Total(MAY, Decimal(600))])
    ]
    with pytest.raises(zkv.CodecError, match=r"not a valid Total: .*`date`"):
        sales.aggregate([FIRST], into=Total).to_list()
    with pytest.raises(zkv.InvalidRequest, match="a model must be"):
        sales.aggregate([], into=int)


def test_exists_tests_what_is_stored_only_in_the_query(sales: Any) -> None:
    lacking = {"total": {"$exists": False}}
    for filter in (
        lacking,
        lacking | {"$expr": {"$lt": [{"$year": "$due"}, {"$year": {"$max": ["$$NOW", date.max]}}]}},
    ):
        assert sales.aggregate([{"$match": filter}, SUM]).to_list() == [{"_id": MAY, "sum": 600}]
    assert sales.aggregate([{"$set": {"a": 1}}, {"$match": lacking}]).to_list() == []


def test_a_collation_applies_to_the_groups(sales: Any) -> None:
    pipeline = [{"$match": {"place.town": "OSLO"}}, {"$count": "n"}]
    assert sales.aggregate(pipeline).to_list() == []
    assert sales.aggregate(pipeline, collation={"locale": "en", "strength": 2}).to_list() == [{"n": 1}]


@dataclass
class User:
    id: int
    name: str


@dataclass
class Admin(User):
    role: Literal["admin"] = "admin"


def test_an_id_that_is_stored_as_text_is_converted_although_an_index_lists_the_ids() -> None:
    sales = holding(Sale, {"d": NOON.replace(hour=0)}, {"_id": "7", "d": NOON.replace(hour=0)}, indexes=["due"])
    pipeline = [{"$match": {"due": MAY}}, {"$group": {"_id": None, "sum": {"$sum": "$id"}}}]
    assert sales.aggregate(pipeline).to_list() == [{"_id": None, "sum": 7}]


@pytest.fixture(scope="module")
def many() -> Any:
    sales = database(Shop()).collection("sales", Sale, indexes=["due"])
    sales.insert_many(Sale(id=n, due=MAY + timedelta(n % 3)) for n in range(COUNT))
    sales.raw.create_index("d", **ARRAYS)
    return sales


@pytest.mark.parametrize(
    "stages",
    [
        lambda due: [{"$match": {due: {"$gt": NOON.replace(hour=0)}}}, {"$group": {"_id": 1, "n": {"$sum": "$total"}}}],
        lambda due: [{"$sort": {due: -1}}, {"$limit": 3}],
        lambda due: [{"$match": {due: NOON.replace(hour=0)}}, {"$count": "n"}],
        lambda due: [{"$match": {due: NOON.replace(hour=0)}}, {"$project": {"_id": 1}}],
        lambda due: [{"$group": {"_id": f"${due}"}}],
    ],
)
def test_documents_in_the_models_form_cost_the_reads_of_raw_and_no_model(
    many: Any, stages: Any, monkeypatch: Any
) -> None:
    sales, counts = many, []
    monkeypatch.delattr(ModelMapping, "load")
    for cursor in (sales.aggregate(stages("due")), sales.raw.aggregate(stages("d"))):
        explained = cursor.explain()
        statistics = explained.get("stages", [{"$cursor": explained}])[0]["$cursor"]["executionStats"]
        counts.append((len(cursor.to_list()), statistics["totalDocsExamined"]))
    assert counts[0] == counts[1]
    assert counts[0][1] < COUNT


def test_the_first_of_each_group_is_found_by_its_default() -> None:
    sales = holding(Sale, {}, indexes=["due"])
    sales.insert_many(Sale(id=n, due=JUNE if n % 2 else date(2020, 1, 1)) for n in range(1, COUNT))
    sales.raw.insert_one({"_id": COUNT, "d": "2026-07-01"})
    sales.raw.create_index("d", **ARRAYS)
    found = sales.aggregate([{"$group": {"_id": "$due"}}])
    assert {one["_id"] for one in found} == {date(2020, 1, 1), MAY, JUNE, date(2026, 7, 1)}


def test_a_model_of_a_view_is_not_applied_to_the_source_of_the_view() -> None:
    shop = Shop()
    sales = holding(Sale, {}, {"total": 5}, shop=shop)
    pipeline = [{"$set": {"total": {"$ifNull": ["$total", 0]}}}]
    shop.run(shop.client.create_collection(Namespace("shop", "view"), {"viewOn": sales.name, "pipeline": pipeline}))
    view = database(shop).collection("view", Sale)
    assert [one.total for one in view.find()] == [one["total"] for one in view.aggregate([])] == [0, 5]


def test_a_count_on_a_view_agrees_with_find() -> None:
    shop = Shop()
    options = {"viewOn": holding(Sale, {}, {}, shop=shop).name, "pipeline": [{"$match": {"total": 600}}]}
    shop.run(shop.client.create_collection(Namespace("shop", "view"), options))
    view = database(shop).collection("view", Sale)
    assert view.count_documents({}) == len(view.find().to_list()) == 0
