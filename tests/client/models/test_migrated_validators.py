"""A migration converts types, names and defaults, and keeps each stored value that a validator would change."""

from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, date, datetime, time
from decimal import Decimal
from itertools import count
from typing import Annotated, Any
from uuid import UUID, uuid4

import pytest
from bson import Binary, Decimal128
from pydantic import AfterValidator, BaseModel, BeforeValidator, Json, StringConstraints, create_model, model_validator

import zkv
from tests.client.models.carts import Line
from tests.client.models.memory_database import database, holding, migrate
from tests.documents.store.shop import Shop
from zkv.client.models.conversion import ReadChanges
from zkv.client.models.form import ModelForm
from zkv.client.models.mapping import ModelMapping

PAST = datetime.fromisoformat("2020-01-01")
TODAY = date(2026, 5, 1)
IDS = [UUID(int=1), UUID(int=2)]


def form_of(model: type) -> ModelForm[Any]:
    return ModelForm(ModelMapping(model, "exact", "shop.things"))


@pytest.mark.parametrize(
    ("annotation", "value"),
    [
        (Annotated[str, AfterValidator(lambda _: "Jan 3, 2027")], "Jan 1, 2020"),
        (Annotated[int, AfterValidator(lambda _: 53)], 1),
        (Annotated[date, AfterValidator(lambda _: TODAY)], PAST),
        (Annotated[date, BeforeValidator(lambda _: TODAY)], "2020-01-01"),
        (Annotated[date | None, AfterValidator(lambda _: TODAY)], None),
        (Annotated[str, AfterValidator(lambda _: uuid4().hex)], "token"),
        (Annotated[str, AfterValidator(lambda text: f"hash of {text}")], "hash of a"),
        (Annotated[list[int], AfterValidator(lambda weeks: weeks[1:])], [1, 2]),
        (Annotated[set[int], AfterValidator(lambda _: {53})], [1]),
        (Annotated[dict[str, int], AfterValidator(lambda _: {"this host": 1})], {"that host": 1}),
        (Annotated[Decimal, AfterValidator(lambda cents: cents / 100)], "450"),
        (Json[list[int]], "[1]"),
    ],
)
def test_value_that_a_validator_changes_is_kept_at_any_depth(annotation: Any, value: Any) -> None:
    part: Any = create_model("Part", value=annotation, day=date, rank=(int, 0))
    form = form_of(create_model("Whole", __base__=part, items=list[part], named=dict[str, part]))
    old, new = {"value": value, "day": "2020-01-01", "other": 1}, {"value": value, "day": PAST, "other": 1, "rank": 0}
    result = form.migrated({"_id": 1, **old, "items": [old], "named": {"a": old}})
    assert result == {"_id": 1, **new, "items": [new], "named": {"a": new}}
    kept: ReadChanges = {}
    assert form.migrated(result, kept) is result
    assert kept.keys() == {"Whole.value", "Part.value"}


@pytest.mark.parametrize(
    ("annotation", "old", "new"),
    [
        (bool, "yes", True),
        (Decimal, 0.1, Decimal128("0.1")),
        (time, "10:00", "10:00:00"),
        (Annotated[str, BeforeValidator(str)], 7, "7"),
        (tuple[int, date | None], ["007", "2020-01-01"], [7, PAST]),
        (set[UUID], [one.hex for one in IDS[::-1]], list(map(Binary.from_uuid, IDS))),
        (set[int], [2, 1], [2, 1]),
        (
            Annotated[list[Line], AfterValidator(lambda lines: sorted(lines, key=str))],
            [{"sku": "b"}, {"sku": "a", "count": 5}],
            [{"sku": "b", "count": 1}, {"sku": "a", "count": 5}],
        ),
    ],
)
def test_same_value_in_another_form_is_converted(annotation: Any, old: Any, new: Any) -> None:
    assert form_of(create_model("Thing", value=annotation)).migrated({"_id": 1, "value": old})["value"] == new


Lower = Annotated[str, AfterValidator(str.lower)]


@dataclass
class Tidy:
    value: str

    def __post_init__(self) -> None:
        self.value = " ".join(self.value.split()).title()


@pytest.mark.parametrize(
    ("model", "stored", "path", "read"),
    [
        (create_model("Thing", value=Lower), "Ann", "value", "ann"),
        (create_model("Thing", value=Annotated[str, StringConstraints(strip_whitespace=True)]), " a", "value", "a"),
        (create_model("Thing", value=set[Lower]), ["A", "a", "B"], "value", "b"),
        (create_model("Thing", value=list[Tidy]), [{"value": "a  b"}], "value.value", "A B"),
        (Tidy, "ann", "value", "Ann"),
    ],
)
def test_migration_erases_no_case_or_white_space(model: Any, stored: Any, path: str, read: str) -> None:
    things = holding(model, {"value": stored})
    for is_check in (True, False):
        assert [one.kind for one in migrate(things, is_check=is_check).problems] == ["misread"]
    assert things.raw.find_one()["value"] == stored
    things.replace_one({}, before := things.find_one())
    assert things.find({path: read}).to_list() == [before]
    assert migrate(things, is_check=True).passed


@pytest.mark.parametrize(
    ("annotation", "stored"),
    [
        (Annotated[int, AfterValidator(abs)], -1),
        (Annotated[date, AfterValidator(lambda _: TODAY)], PAST.replace(tzinfo=UTC)),
        (Annotated[str, AfterValidator(lambda _: "***")], "secret"),
        (Annotated[list[int], AfterValidator(lambda weeks: weeks[:1])], [1, 2]),
    ],
)
def test_other_value_that_filters_miss_is_a_problem_until_it_is_saved(annotation: Any, stored: Any) -> None:
    things = holding(create_model("Thing", id=int, value=annotation), {"value": stored})
    for is_check in (True, False):
        [problem] = migrate(things, is_check=is_check).problems
        assert (problem.what, problem.examples) == ("a read changes the stored value of Thing.value", ["0"])
    assert things.raw.find_one()["value"] == stored
    things.replace_one({"id": 0}, thing := things.find_one())
    assert migrate(things, is_check=True).passed
    assert things.find({"value": thing.value}).to_list() == [thing]


@pytest.mark.parametrize(
    ("fields", "path"),
    [
        ([{"id": Lower}], "id"),
        ([{"value": Annotated[str, AfterValidator(str.swapcase)]}], "value"),
        ([{"value": Lower}, {"value": str, "more": (int, 0)}], "value"),
        ([{"value": Lower, "more": (int, 0)}, {"value": str}], "value"),
    ],
)
def test_text_without_one_stored_form_is_a_problem(fields: list[Any], path: str) -> None:
    shop = database(Shop())
    handles = [shop.collection("things", create_model(f"Thing{at}", **one)) for at, one in enumerate(fields)]
    handles[0].raw.insert_one(stored := {"_id": "Ann", "value": "Ann", "more": 0})
    assert [one.what for one in migrate(*handles).problems] == [f"a read changes the stored value of Thing0.{path}"]
    assert handles[0].raw.find_one() == stored


@pytest.mark.parametrize(
    ("annotation", "value", "path"),
    [
        (list[set[str]], [{"b"}, {"c"}], "value.$[]"),
        (list[dict[str, set[str] | None]], [{"x": {"b"}}, {"x": {"c"}}], "value.$[].x"),
    ],
)
def test_order_of_the_sets_in_a_list_is_no_problem(annotation: Any, value: Any, path: str) -> None:
    model = create_model("Thing", value=annotation)
    things = database(Shop()).collection("things", model)
    things.insert_one(model(value=value))
    things.update_one({}, {"$addToSet": {path: "a"}})
    assert migrate(things, is_check=True).passed


def test_value_that_filters_convert_is_only_listed() -> None:
    tags = Annotated[list[str], BeforeValidator(lambda one: one.split() if type(one) is str else one)]
    things = holding(create_model("Thing", tags=tags), {"tags": "a b"})
    report = migrate(things, is_check=True)
    assert (report.passed, len(report.kept), things.count_documents({"tags": "b"})) == (True, 1, 1)


@pytest.mark.parametrize("token", [str, Annotated[str, AfterValidator(lambda _: uuid4().hex)]])
def test_default_that_gives_a_kept_value_another_meaning_is_refused(token: Any) -> None:
    class Price(BaseModel):
        amount: int
        unit: str = "cent"

        @model_validator(mode="before")
        @classmethod
        def from_euros(cls, given: Any) -> Any:
            return given if "unit" in given else given | {"amount": given["amount"] * 100}

    with pytest.raises(zkv.CodecError, match="a read would return"):
        form_of(create_model("Offer", __base__=Price, token=token)).migrated({"_id": 1, "amount": 4, "token": ""})


@pytest.mark.parametrize("tick", range(12))
def test_save_keeps_undeclared_fields_whenever_the_clock_ticks(tick: int) -> None:
    reads = count()

    @dataclass
    class Stamped:
        at: int = 0

        def __post_init__(self) -> None:
            self.at = int(next(reads) > tick)

    things = holding(Stamped, {"at": 0, "other": 1})
    with suppress(zkv.CodecError, zkv.DocumentError):  # a read would return a later time than the saved one
        things.replace_one({}, Stamped())
    assert things.raw.find_one()["other"] == 1
