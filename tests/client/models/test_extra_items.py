"""A TypedDict keeps its `extra_items`, in models and in codecs. Python 3.14 has them only in typing_extensions."""

from dataclasses import dataclass, field
from datetime import date
from typing import NamedTuple, ReadOnly

import msgspec
import pytest
from pydantic import BaseModel
from typing_extensions import TypedDict

from zkv.client.models.mapping import ModelMapping
from zkv.core.client.codecs.value_codec import ValueCodec
from zkv.errors import CodecError, ZkvError


class Dates(TypedDict, extra_items=date):
    name: str


class MoreDates(Dates):
    size: int


class Closed(TypedDict, closed=True):
    name: str


class Folders(TypedDict, extra_items="ReadOnly[Dates]"):
    pass


class Pair(NamedTuple):
    number: int
    dates: Dates


class Tagged(msgspec.Struct, array_like=True, tag=True):
    dates: Dates


class Renamed(msgspec.Struct, rename="upper"):
    dates: Dates


@dataclass
class Plan:
    dates: Dates
    others: dict[int, list[Dates | None]] = field(default_factory=dict)


@dataclass
class Steps:
    steps: list[Dates | int | None]


class CheckedPlan(BaseModel):
    dates: Dates


DATES: Dates = {"name": "move", "due": date(2027, 1, 2)}
MODELS = [Plan(DATES, {1: [None, DATES]}), CheckedPlan(dates=DATES), Renamed(DATES), Steps([1, DATES, {"name": "a"}])]


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (Dates, DATES),
        (MoreDates, DATES | {"size": 1}),
        (Folders, {"a": DATES}),
        (tuple[int, Dates], (1, DATES)),
        (Pair, Pair(1, DATES)),
        (Tagged, Tagged(DATES)),
        *[(type(one), one) for one in MODELS],
    ],
)
def test_codec_returns_them_in_their_type(kind, value):
    codec = ValueCodec("plans", kind)
    assert codec.decode("key", codec.encode("key", value)) == value


@pytest.mark.parametrize("kind", [Dates, Closed])
def test_codec_refuses_an_item_that_the_type_does_not_allow(kind):
    with pytest.raises(CodecError):
        ValueCodec("plans", kind).encode("key", {"name": "move", "due": 7})


@pytest.mark.parametrize("model", MODELS)
def test_model_returns_them_in_their_type(model):
    mapping = ModelMapping(type(model), "utc", "plans")
    assert mapping.read(mapping.document(model)) == model


def test_model_refuses_a_stored_item_of_another_type():
    with pytest.raises(ZkvError):
        ModelMapping(Plan, "utc", "plans").read({"_id": 1, "dates": {"name": "move", "due": 7}})


@dataclass
class SortedPlan:
    steps: list[Dates]

    def __post_init__(self):
        self.steps = sorted(self.steps, key=lambda step: step["name"])[-2:]


def test_post_init_gives_no_step_the_items_of_another():
    mapping, codec = ModelMapping(SortedPlan, "utc", "plans"), ValueCodec("plans", SortedPlan)
    stored = [{"name": name} for name in "cba"]
    assert mapping.read({"_id": 1, "steps": stored}).steps == [{"name": "b"}, {"name": "c"}]
    with pytest.raises(ZkvError, match="would run without the extra items"):
        mapping.read({"_id": 1, "steps": [{"name": "b", "due": "2027-01-02"}, {"name": "a"}]})
    for write in (mapping.document, lambda plan: codec.encode("key", plan)):
        with pytest.raises(ZkvError, match="would run without the extra items"):
            write(SortedPlan([DATES]))
