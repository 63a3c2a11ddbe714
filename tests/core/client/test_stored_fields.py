"""Codecs store fields and items: they run no constructor, and refuse an attribute that would return changed."""

import threading
from dataclasses import dataclass, field
from datetime import date, datetime, timezone
from typing import Annotated, Any, Generic, Self, TypedDict, TypeVar
from uuid import UUID, uuid4
from zoneinfo import ZoneInfo

import attrs
import pydantic
import pytest
from flask.sessions import SecureCookieSession
from pydantic import BaseModel, BeforeValidator, Field, PrivateAttr

from tests.released.usage.models import Phone
from zkv.client.models.shapes import Shape
from zkv.client.models.values import WrittenValues
from zkv.client.tasks.signature import Call, TaskSignature
from zkv.core.client.codecs.diagnosis import changed_part
from zkv.core.client.codecs.value_codec import ValueCodec
from zkv.errors import CodecError

T = TypeVar("T")
MADRID = ZoneInfo("Europe/Madrid")
REPEATED, SKIPPED = datetime(2027, 10, 31, 2, 30, tzinfo=MADRID), datetime(2027, 3, 28, 2, 30, tzinfo=MADRID)
MADE: list[object] = []


@dataclass
class Booking:
    day: date

    def __init__(self, day: str) -> None:
        self.day = date.fromisoformat(day)


@pydantic.dataclasses.dataclass
class Post:
    tags: list[str] = Field(max_length=2)
    reply: "Reply | None" = None
    title: str = Field(default="", min_length=2)

    def __post_init__(self) -> None:
        MADE.append(self)

    @pydantic.field_validator("tags", mode="before")
    @classmethod
    def split(cls, text: str) -> list[str]:
        return text.split(",")

    @pydantic.field_validator("tags")
    @classmethod
    def refuse_spam(cls, tags: list[str]) -> list[str]:
        assert "spam" not in tags
        return tags

    @pydantic.model_validator(mode="after")
    def add_tag(self) -> Self:
        assert self.tags
        self.tags.append("new")
        return self


@dataclass
class Reply:
    tags: Annotated[list[str], BeforeValidator(str.split)]


@dataclass
class Upload:
    at: datetime
    _trace: UUID = field(init=False, compare=False)

    def __post_init__(self) -> None:
        self.finished, self._trace = threading.Event(), uuid4()


@attrs.define
class Counted:
    name: str
    _reads: int = attrs.field(default=0, eq=False)


class Page(BaseModel, Generic[T]):
    item: T
    _trace: UUID = PrivateAttr(default_factory=uuid4)


class Patch(BaseModel, frozen=True):
    name: str | None = None
    email: str | None = None
    id: UUID = Field(default_factory=uuid4)


@pydantic.dataclasses.dataclass(config={"revalidate_instances": "always"})
class Words:
    words: Annotated[Any, BeforeValidator(str.split)]


@pydantic.dataclasses.dataclass
class Converted:
    """No stored field would be valid as input."""

    cents: Annotated[int, Field(le=100), pydantic.AfterValidator(lambda euros: euros * 100)]
    code: Annotated[str, pydantic.StringConstraints(to_upper=True, pattern="^[a-z]+$")]
    words: Words
    note: str = Field(default_factory=str, min_length=1)


@dataclass
class Unsaved:
    id: pydantic.PositiveInt = 0


class Line(TypedDict):
    count: pydantic.PositiveInt


def returned(kind: Any, value: object) -> Any:
    codec = ValueCodec[object]("t", kind)
    return codec.decode("k", codec.encode("k", value))


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (Booking, Booking("2026-01-02")),
        (
            Converted,
            pydantic.TypeAdapter(Converted).validate_python({"cents": 5, "code": "a", "words": {"words": "a"}}),
        ),
        (Unsaved, Unsaved()),
        (Line, {"count": 1}),
        (Reply, Reply(["a"])),
        (Upload, Upload(REPEATED.replace(day=1))),
        (Counted, Counted("a")),
        ("json", SecureCookieSession({"user": 7})),
    ],
)
def test_fields_and_items_return(kind: Any, value: object) -> None:
    assert returned(kind, value) == value


def test_generic_model_needs_no_type_argument() -> None:
    assert returned(Page[int], Page(item=1)).item == 1


def test_pydantic_dataclass_is_checked_but_not_made_again() -> None:
    codec = ValueCodec[Post]("t", Post)
    MADE.clear()
    assert codec.decode("k", b'{"tags":["a"],"reply":{"tags":["b"]},"title":""}').tags == ["a"]
    assert len(MADE) == 1
    for invalid in (b"{}", b'{"tags":[]}', b'{"tags":["spam"]}', b'{"tags":["a"],"title":"a"}'):
        with pytest.raises(CodecError):
            codec.decode("k", invalid)


def test_row_that_a_validator_rejects_is_neither_written_nor_returned() -> None:
    with pytest.raises(CodecError, match="could not be read back"):
        returned(Phone, Phone("600"))
    with pytest.raises(CodecError, match="cannot be decoded"):
        ValueCodec[Phone]("t", Phone).decode("k", b'{"number":"none"}')


@dataclass
class Signed:
    name: str
    _signature = ""


@pytest.mark.parametrize("copies", [1, 20])
def test_attribute_that_would_return_as_its_default_is_refused(copies: int) -> None:
    signed = Signed("a")
    assert returned(Signed, signed) == signed
    signed._signature = "ada"
    for value in signed, Counted("a", 5):
        with pytest.raises(CodecError, match=r"attribute value\[0\]\._(signature|reads)"):
            returned(list[type(value)], [value] * copies)


@pytest.mark.parametrize("time", [REPEATED, REPEATED.replace(fold=1), SKIPPED, SKIPPED.replace(fold=1)])
def test_time_keeps_its_instant_when_the_clocks_change(time: datetime) -> None:
    times = [returned(datetime, time), returned("msgpack", time), returned(Page[datetime], Page(item=time)).item]
    times += [*returned(set[datetime], {time}), *returned(dict[datetime, int], {time: 1})]
    times += [*returned(set[tuple[datetime]], {(time,)}).pop(), returned(Upload, Upload(time)).at]
    assert {one.timestamp() for one in times} == {time.timestamp()}
    assert {(one.tzinfo, one.hour) for one in times} == {(MADRID, 2)}
    assert changed_part(time.replace(fold=1 - time.fold), times[0].replace(tzinfo=timezone(time.utcoffset())))
    assert changed_part(time, time.replace(tzinfo=None))


def test_collection_adjusts_the_time_of_a_model_that_cannot_be_copied() -> None:
    assert WrittenValues("utc").store(Upload(REPEATED.replace(microsecond=1)), Shape(Upload), "upload")["at"].hour == 0


def test_argument_of_a_task_keeps_which_fields_were_set() -> None:
    def edit(one: Patch, nested: Page[dict[date, list[Patch]]], *others: frozenset[Patch]) -> None: ...

    patches = [Patch(name="a"), Patch(email=None), Patch()]
    call = Call((patches[0], Page(item={date.min: patches}), frozenset(patches)), {}, {})
    signature = TaskSignature("edit", edit)
    one, nested, others = signature.decode(signature.encode(call)).args
    assert one.model_dump(exclude_unset=True) == {"name": "a"}
    for read in (nested.item[date.min], others):
        assert {one.id: one.model_fields_set for one in read} == {one.id: one.model_fields_set for one in patches}
