"""Each value travels as the argument of a job, and as a row of a table. The reader can declare another type."""

import functools
import os
import time
from collections.abc import Callable
from dataclasses import dataclass
from datetime import date, datetime
from decimal import Decimal
from typing import Annotated, Any, ClassVar, Literal, NamedTuple
from uuid import UUID
from zoneinfo import ZoneInfo

import attrs
import msgspec
import pydantic
from bson import ObjectId
from pydantic import BaseModel, ConfigDict, Field, field_validator, model_serializer

from tests.released.programs.program import Site, add_program, attempt
from zkv.testing import run_jobs


def travels(
    name: str, sent_as: Any, make: Callable[[], object], read_as: Any = None, show: Callable[[Any], object] = repr
) -> None:
    """Declare the programs NAME and row_NAME. `show` returns the part of a value that is compared."""

    def type_at(site: Site) -> Any:
        return sent_as if site.writing or read_as is None else read_as

    def as_argument(site: Site) -> object:
        received = []

        @site.app.task(name="job")
        def job(x: type_at(site)) -> None:
            received.append(show(x))

        if site.writing:
            return job.using(id="first").enqueue(make())
        return attempt(run_jobs, site.app), received, job.job("first").status().state

    def as_row(site: Site) -> object:
        table = site.client.table("default", codec=type_at(site))
        if site.writing:
            return table.put(name, make())
        value = table.get(name)
        table.put("again", value)
        return show(value)

    add_program(name, as_argument)
    add_program(f"row_{name}", as_row)


class Wide(BaseModel):
    id: int
    email: str
    note: str = ""


class Narrow(BaseModel):
    id: int


travels("narrow_consumer", Wide, lambda: Wide(id=1, email="e"), Narrow)
travels("webhook_dict_to_model", dict, lambda: {"id": 1, "livemode": False}, Narrow)
travels("list_of_models", list[Wide], lambda: [Wide(id=n, email="e") for n in range(20)])
travels("optional_union", Narrow | Wide | None, lambda: Wide(id=1, email="e"))
travels("dict_by_date", dict[date, Narrow], lambda: {date(2026, 1, 1): Narrow(id=1)})
travels("constructed", Wide, lambda: Wide.model_construct(id=1, email="e"))
travels(
    "zoned_time", datetime, lambda: datetime(2026, 7, 1, 9, tzinfo=ZoneInfo("Europe/Madrid")), show=datetime.isoformat
)


@dataclass
class WithFax:
    id: int
    fax: str | None = None


@dataclass
class WithoutFax:
    id: int


travels("removed_none_field", WithFax, lambda: WithFax(1), WithoutFax)
travels("added_field", WithoutFax, lambda: WithoutFax(1), WithFax)


class Clocked(BaseModel):
    a: int

    @pydantic.computed_field
    @property
    def now(self) -> float:
        return time.time()


travels("computed_clock", Clocked, lambda: Clocked(a=1), show=lambda value: value.a)


class Signed(BaseModel):
    a: int

    @model_serializer(mode="wrap")
    def add_sender(self, handler: Callable):
        return handler(self) | {"sent_by": str(os.getpid())}


travels("serializer_adds_key", Signed, lambda: Signed(a=1))


class SetOnly(BaseModel):
    a: int = 0
    b: int = 0

    @model_serializer(mode="wrap")
    def omit_unset(self, handler: Callable):
        return {name: value for name, value in handler(self).items() if name in self.model_fields_set}


travels(
    "serializer_of_set_fields",
    SetOnly,
    lambda: SetOnly(b=0),
    show=lambda value: (value, sorted(value.model_fields_set)),
)


class Sets(BaseModel):
    s: frozenset[str]
    t: set[tuple[int, ...]]
    d: dict[UUID, list[Narrow]]


travels(
    "sets",
    Sets,
    lambda: Sets(s=frozenset("abcdefg"), t={(1,), (1, 2, 3), ()}, d={UUID(int=1): [Narrow(id=1)]}),
    show=lambda value: (sorted(value.s), sorted(value.t), value.d),
)
travels("fields_set_mutated_list", Sets, lambda: Sets(s=frozenset(), t=set(), d={}))


class Excluding(BaseModel):
    a: int
    cache: dict = Field(default_factory=dict, exclude=True)
    _private: int = pydantic.PrivateAttr(3)


travels("excluded_and_private", Excluding, lambda: Excluding(a=1), show=lambda value: (value, value._private))


class Aliased(BaseModel, alias_generator=str.upper, serialize_by_alias=True):
    a_b: int
    j: pydantic.Json[dict[str, int]] = None
    b: pydantic.Base64Bytes = b""


travels("aliases_json", Aliased, lambda: Aliased(A_B=1, J='{"a": 1}', B=b"YQ=="))


class Event(BaseModel):
    type: Literal["paid"] = "paid"
    id: UUID = Field(default_factory=lambda: UUID(int=3))
    cents: int


travels(
    "exclude_unset_forwarded", Event, lambda: Event(cents=1), show=lambda value: value.model_dump(exclude_unset=True)
)


class Root(pydantic.RootModel[list[Narrow]]):
    pass


travels("root_model", Root, lambda: Root([Narrow(id=1)]))


class Frozen(BaseModel, frozen=True):
    a: int = 0
    b: tuple[int, ...] = ()


travels(
    "set_of_models",
    set[Frozen],
    lambda: {Frozen(), Frozen(a=1), Frozen(b=(1,))},
    show=lambda value: sorted(map(repr, value)),
)


class Extra(BaseModel, extra="allow"):
    a: int = 0


travels("extra_allow", Extra, lambda: Extra(z={"k": [1]}))


class WithObjectId(BaseModel, arbitrary_types_allowed=True):
    id: ObjectId
    x: Any = None


travels("object_id", WithObjectId, lambda: WithObjectId(id=ObjectId("0" * 24), x={"oid": "mine"}))


class ArrayStruct(msgspec.Struct, array_like=True, omit_defaults=True, tag=True):
    a: int
    b: int = 0


travels("array_struct", ArrayStruct, lambda: ArrayStruct(1))


class Pair(NamedTuple):
    a: int
    b: Decimal = Decimal("1.10")


travels("named_tuple", Pair, lambda: Pair(1))


@attrs.define
class WithAttrs:
    a: int = attrs.field(converter=int, validator=attrs.validators.gt(0))
    _b: str = "x"


travels("attrs_class", WithAttrs, lambda: WithAttrs("3"))


@dataclass
class OwnInit:
    a: int

    def __init__(self, a: int) -> None:
        self.a = a


travels("own_init", OwnInit, lambda: OwnInit(1))


@dataclass
class Dated:
    a: int
    when: date


@pydantic.dataclasses.dataclass
class DatedWithTags:
    a: pydantic.PositiveInt
    when: date
    tags: list[str] = Field(default_factory=list)

    @field_validator("when", mode="before")
    @classmethod
    def accept_any(cls, value: object) -> object:
        return value


@pydantic.dataclasses.dataclass
class DatedWithDouble:
    a: int
    when: date
    b: int = Field(default=0, validate_default=True)
    c: str = Field(default_factory=lambda: "made")

    @field_validator("b")
    @classmethod
    def double(cls, value: int, info: pydantic.ValidationInfo) -> int:
        return value or info.data["a"] * 2


travels("pydantic_dataclass", DatedWithTags, lambda: DatedWithTags(1, date(2026, 1, 1)))
travels("pydantic_dataclass_gains_factory", Dated, lambda: Dated(1, date(2026, 1, 1)), DatedWithTags)
travels("pydantic_dataclass_validated_default", Dated, lambda: Dated(1, date(2026, 1, 1)), DatedWithDouble)


@pydantic.dataclasses.dataclass
class Interval:
    lo: int
    hi: int

    @field_validator("hi")
    @classmethod
    def check_order(cls, value: int, info: pydantic.ValidationInfo) -> int:
        assert value >= info.data["lo"]
        assert info.field_name == "hi"
        return value

    @pydantic.model_validator(mode="after")
    def accept_whole(self, info: pydantic.ValidationInfo) -> "Interval":
        return self


@pydantic.dataclasses.dataclass(frozen=True, slots=True, config=ConfigDict(str_strip_whitespace=True, strict=True))
class Title:
    s: Annotated[str, pydantic.AfterValidator(str.title), Field(max_length=9)]
    inner: Interval | None = None


travels("pydantic_dataclass_info", Interval, lambda: Interval(1, 2))
travels("pydantic_dataclass_frozen", Title, lambda: Title(" ab cd ", Interval(1, 1)))


class Expiring(BaseModel):
    now: ClassVar[float] = 20.0
    keep: dict[str, float]

    @field_validator("keep")
    @classmethod
    def drop_expired(cls, ends: dict[str, float]) -> dict[str, float]:
        return {name: end for name, end in ends.items() if end > cls.now}


def before_expiry() -> Expiring:
    Expiring.now = 0.0  # only the process that writes calls this
    return Expiring(keep={"soon": 10.0, "late": 30.0})


travels("validator_drops_expired", Expiring, before_expiry, show=lambda value: "late" in value.keep)


class Lenient(BaseModel):
    xs: list[pydantic.OnErrorOmit[Narrow]]


travels("omit_on_error", dict, lambda: {"xs": [{"id": 1}, {"id": "x"}]}, Lenient)
HAS_EXCLUDE_IF = "exclude_if" in Field.__code__.co_varnames  # from pydantic 2.12 on


class OmitsNone(BaseModel):
    a: int
    n: int | None = Field(None, exclude_if=lambda value: value is None) if HAS_EXCLUDE_IF else None


travels("exclude_if", OmitsNone, lambda: OmitsNone(a=1))


class Secret(BaseModel):
    key: pydantic.SecretStr

    @pydantic.field_serializer("key")
    def reveal(self, key: pydantic.SecretStr):
        return key.get_secret_value()


travels("secret", Secret, lambda: Secret(key="k"), show=lambda value: value.key.get_secret_value())


class Sum(BaseModel):
    rows: list[int]

    @functools.cached_property
    def total(self) -> int:
        return sum(self.rows)


def with_cached_total() -> Sum:
    value = Sum(rows=[1])
    assert value.total == 1
    return value


travels("cached_property", Sum, with_cached_total, show=lambda value: value.total)
