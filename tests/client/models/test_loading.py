"""Documents with any names and classes become the right model, also after others have set the plans of the loader."""

from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from enum import Enum
from typing import Any, Literal
from uuid import UUID

import pytest
from bson import Binary, Decimal128, Int64
from pydantic import AliasChoices, BaseModel, Field

from zkv.client.models import loading
from zkv.client.models.mapping import ModelMapping

NOON = datetime(2026, 5, 1, 12)


class Level(Enum):
    LOW = 1
    FIRST = date(2026, 5, 1)
    NAMED = "named"


class Open(BaseModel, extra="allow"):
    id: int
    value: date | Decimal | UUID | list[Decimal] | None = None
    remark: str = Field("", validation_alias=AliasChoices("remark", "note"))


class Plain(BaseModel):
    level: Level | Literal["other"] = "other"
    pair: tuple[date, timedelta] | None = None


def read(model: Any, document: dict[str, Any]) -> Any:
    before = repr(document)
    found = ModelMapping(model, "utc", "things").read(document)
    assert repr(document) == before
    return found


def test_field_is_loaded_by_the_class_of_each_stored_value() -> None:
    stored = [Decimal128("1.50"), None, datetime(2026, 5, 1), Binary.from_uuid(UUID(int=7)), [Decimal128("2")]]
    values = [Decimal("1.50"), None, date(2026, 5, 1), UUID(int=7), [Decimal(2)]]
    assert [read(Open, {"_id": 1, "value": one}).value for one in stored * 2] == values * 2


def test_id_takes_the_place_of_a_stored_field_of_its_name() -> None:
    assert read(Open, {"id": 5, "_id": Int64(1), "remark": "a"}) == Open(id=1, remark="a")
    assert read(Plain, {"_id": NOON}) == Plain()


@pytest.mark.parametrize(
    ("stored", "level"), [(1.0, Level.LOW), (NOON.replace(hour=0), Level.FIRST), ("named", Level.NAMED)]
)
def test_member_is_found_by_its_stored_value(stored: Any, level: Level) -> None:
    found = read(Plain, {"level": stored, "pair": [datetime(2026, 5, 2), 1.5]})
    assert found == Plain(level=level, pair=(date(2026, 5, 2), timedelta(seconds=1.5)))


def test_plans_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(loading, "_PLANS_MAX", 4)
    for number in range(20):
        assert read(Open, {"_id": 1, f"at{number}": NOON}).model_extra == {f"at{number}": NOON.replace(tzinfo=UTC)}
    assert len(ModelMapping(Open, "utc", "things").values().loader.of_documents(Open, "id")._plans) <= 4
