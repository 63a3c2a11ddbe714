"""Notes restore what JSON loses: the types under `Any`, zones, markup, and which fields were set."""

import json
from collections import defaultdict, deque
from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta, timezone, tzinfo
from decimal import Decimal
from importlib import import_module
from importlib.util import find_spec
from math import inf, nan
from typing import Any, NamedTuple, TypedDict
from uuid import UUID, uuid4
from zoneinfo import ZoneInfo

import msgspec
import pytest
from bson import ObjectId
from markupsafe import Markup
from pydantic import BaseModel, Field

from zkv.client.tasks.signature import Call, TaskSignature
from zkv.core.client.codecs.noted_values import Noted
from zkv.core.client.codecs.value_codec import ValueCodec
from zkv.core.client.tables import TableCodec
from zkv.core.protocol.new_forms import NOTED_VALUES
from zkv.errors import CodecError

MADRID = ZoneInfo("Europe/Madrid")
EVE = datetime(2027, 3, 27, 9, tzinfo=MADRID)  # the clocks change in the next night
USUAL = [UUID(int=7), EVE, EVE.astimezone(UTC), EVE.replace(tzinfo=None), EVE.date(), time(9), time(9, tzinfo=MADRID)]
USUAL += [timedelta(days=-2, microseconds=1), Decimal("19.90"), nan, inf, -inf, Markup("<b>")]
if find_spec("django"):  # The quick suite does not install it.
    USUAL.append(import_module("django.utils.safestring").SafeString("<b>"))
BEFORE, AFTER = NOTED_VALUES.since - 1, NOTED_VALUES.since


@dataclass(frozen=True, slots=True)
class Visit:
    at: datetime
    detail: Any = None


class Renamed(msgspec.Struct, frozen=True, rename="upper"):
    detail: Any


class Pair(NamedTuple):
    at: datetime
    detail: Any


class Row(TypedDict):
    detail: Any


class Event(BaseModel, extra="allow", frozen=True):
    detail: Any


class Patch(BaseModel):
    name: str | None = None
    phone: str | None = None
    id: UUID = Field(default_factory=uuid4)


def returned(kind: Any, value: object, reader: Any = None) -> Any:
    data = ValueCodec[object]("t", kind).encode("k", value, keeps_unset=True)
    return ValueCodec[object]("t", reader or kind).decode("k", data)


@pytest.mark.parametrize("one", USUAL, ids=repr)
def test_usual_type_returns_as_itself_under_any(one: object) -> None:
    rows = [{"as": one, "": None, "id": ObjectId("0" * 24)}] * 10
    for kind, value in [
        *[(kind, one) for kind in ("json", "msgpack")],
        *[(kind, rows) for kind in ("json", "msgpack", list, list[dict[str, Any]])],
        (dict[int, object], {1: [one]}),
        (list[Visit], [Visit(EVE, one)] * 10),
        (Renamed, Renamed(one)),
        (Pair, Pair(EVE, one)),
        (Row, {"detail": one}),
        (Event, Event(detail=[one], further=one)),
    ]:
        read = returned(kind, value)
        assert (repr(read), type(read)) == (repr(value), type(value))
    assert type(returned(Event, Event(detail=one)).detail) is type(one)


@pytest.mark.parametrize("number", [inf, -inf, nan])
def test_float_of_a_pydantic_model_need_not_be_finite(number: float) -> None:
    class Limits(BaseModel):
        most: float | None
        each: list[float] = []
        at: datetime = EVE
        detail: Any = None

    codec = ValueCodec[object]("t", Limits)
    for value in (Limits(most=number), Limits(most=None, each=[1, number], detail=[number, "NaN", ObjectId()])):
        data = codec.encode("k", value, keeps_unset=True)
        assert isinstance(data, Noted)
        read: Any = codec.decode("k", data.form_for(AFTER))
        assert (repr(read), read.model_fields_set) == (repr(value), value.model_fields_set)
        with pytest.raises(CodecError, match="infinity or NaN in this Limits until the upgrade"):
            data.form_for(BEFORE)


def test_infinity_that_would_return_as_text_is_refused() -> None:
    class Limit(BaseModel):
        most: float | str

    with pytest.raises(CodecError, match=r"value.most \(float inf\) as str"):
        returned(Limit, Limit(most=inf))


def test_bytes_return_as_themselves_under_any() -> None:
    assert returned("json", {"digest": b"\xff"}) == {"digest": b"\xff"}


def test_time_keeps_its_zone_in_each_container() -> None:
    class Times(BaseModel):
        queued: deque[datetime]
        counts: defaultdict[datetime, int]
        visits: frozenset[Visit]

    times = returned(Times, Times(queued=[EVE], counts={EVE: 1}, visits={Visit(EVE)}))
    read = [*times.queued, *times.counts, *[one.at for one in times.visits], returned(datetime, EVE)]
    assert [(one + timedelta(days=1)).astimezone(MADRID).hour for one in read] == [9] * 4


def test_message_pack_keeps_an_offset() -> None:
    assert returned("msgpack", [EVE.astimezone(timezone(timedelta(hours=5)))])[0].hour == 13


def test_zone_without_a_name_and_unknown_markup_are_refused() -> None:
    class Summer(tzinfo):
        def utcoffset(self, at: datetime | None) -> timedelta:
            return timedelta(hours=at is not None and 3 < at.month < 11)

    class Html(str):
        def __html__(self) -> str:
            return self

    with pytest.raises(CodecError, match="no ZoneInfo"):
        returned(datetime, EVE.replace(tzinfo=Summer()))
    with pytest.raises(CodecError, match="no markup"):
        returned(str, Html("<b>"))


@pytest.mark.parametrize("copies", [1, 20])
def test_model_remembers_which_fields_were_set(copies: int) -> None:
    patch = Patch(name="Ada")
    for read in returned(list[Patch], [patch] * copies):
        assert (read.model_dump(exclude_unset=True), read.id) == ({"name": "Ada"}, patch.id)


def test_reader_with_another_type_gets_what_it_declares() -> None:
    assert returned("json", {"a": UUID(int=7)}, dict[str, str]) == {"a": str(UUID(int=7))}
    assert returned("json", {"a": EVE}, dict[str, datetime])["a"].tzinfo is MADRID
    assert returned(Visit, Visit(EVE), "json") == {"at": EVE.isoformat(), "detail": None}
    assert returned(Patch, Patch(id=UUID(int=7)), "json")["phone"] is None


def test_value_without_a_loss_has_no_notes() -> None:
    for kind, value in [(Visit, Visit(EVE.astimezone(UTC), [1])), (Patch, Patch()), (date, date.min)]:
        data = ValueCodec[object]("t", kind).encode("k", value)
        assert type(data) is bytes
        assert json.loads(data)


def test_stored_row_within_a_value_is_no_notes() -> None:
    row = bytes(ValueCodec[object]("t", "json").encode("k", EVE))
    assert [returned(kind, row) for kind in ("msgpack", "bytes", "json")] == [row] * 3


def test_conditional_write_drops_no_field_of_a_row_with_notes() -> None:
    @dataclass
    class Narrow:
        at: datetime

    stored = ValueCodec[Visit]("t", Visit).encode("k", Visit(EVE, 1))
    narrow = TableCodec[Narrow]("t", Narrow)
    with pytest.raises(CodecError, match="drop the stored field detail"):
        narrow.require_kept("k", stored, narrow.encode("k", Narrow(EVE)))


def test_notes_wait_for_the_finish_of_an_upgrade() -> None:
    def remind(at: datetime, detail: Any = None) -> None: ...

    signature = TaskSignature("remind", remind)
    zoned, typed = (signature.encode(Call((EVE, detail), {}, {})) for detail in (None, UUID(int=7)))
    assert isinstance(zoned, Noted)
    assert isinstance(typed, Noted)
    assert zoned.form_for(BEFORE) == signature.encode(Call((datetime.fromisoformat(EVE.isoformat()), None), {}, {}))
    with pytest.raises(CodecError, match=r"argument detail of task remind .*\(UUID\) as str .*zkv upgrade finish"):
        typed.form_for(BEFORE)
    at, detail = signature.decode(typed.form_for(AFTER)).args
    assert (at.tzinfo, detail) == (MADRID, UUID(int=7))
