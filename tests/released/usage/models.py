"""Classes as users write them, for the cases of `values`."""

import enum
import functools
import itertools
import threading
import uuid
from dataclasses import dataclass, field
from datetime import date, datetime, timedelta
from decimal import Decimal
from typing import Generic, Literal, NamedTuple, TypedDict, TypeVar

import attrs
import msgspec
import pydantic
import pydantic.dataclasses

T = TypeVar("T")
INVOICE_NUMBERS = itertools.count(1)


class Colour(enum.StrEnum):
    RED = "red"


class Point(NamedTuple):
    x: int
    y: float


class Film(TypedDict):
    title: str
    years: list[int]


@dataclass(frozen=True, slots=True)
class Payment:
    id: uuid.UUID
    amount: Decimal
    at: datetime
    within: timedelta
    colour: Colour
    tags: frozenset[str]
    receipt: bytes


@dataclass
class Page(Generic[T]):
    items: list[T]


@dataclass
class Booking:
    day: date

    def __init__(self, day: str) -> None:
        self.day = date.fromisoformat(day)


@dataclass
class Invoice:
    number: int

    def __init__(self, number: int = 0) -> None:
        drawn = next(INVOICE_NUMBERS)
        self.number = number or drawn


@dataclass
class Upload:
    path: str

    def __post_init__(self) -> None:
        self.finished = threading.Event()


@dataclass
class Square:
    side: int
    area: int = field(init=False)

    def __post_init__(self) -> None:
        self.area = self.side**2

    @functools.cached_property
    def perimeter(self) -> int:
        return 4 * self.side


class Reading(msgspec.Struct, rename="camel", omit_defaults=True, tag=True):
    sensor_name: str
    value: float = 0.0


@attrs.define
class Product:
    name: str = attrs.field(converter=str.strip, validator=attrs.validators.min_len(1))
    sizes: list[int] = attrs.Factory(list)


@attrs.frozen
class Holiday:
    day: date = attrs.field(converter=date.fromisoformat)


@pydantic.dataclasses.dataclass
class Post:
    tags: list[str]

    @pydantic.field_validator("tags", mode="before")
    @classmethod
    def split(cls, text: str) -> list[str]:
        return text.split(",")


@pydantic.dataclasses.dataclass
class Phone:
    number: str

    @pydantic.field_validator("number")
    @classmethod
    def add_country(cls, digits: str) -> str:
        assert digits.isdigit()
        return f"+34{digits}"


@pydantic.dataclasses.dataclass
class MendedPhone:
    """It reads the rows of `Phone`, whose validator rejects them."""

    number: str

    @pydantic.field_validator("number")
    @classmethod
    def add_country(cls, digits: str) -> str:
        return digits if digits.startswith("+") else f"+34{digits}"


class Order(pydantic.BaseModel):
    product: str
    _trace: uuid.UUID = pydantic.PrivateAttr(default_factory=uuid.uuid4)


class Profile(pydantic.BaseModel, extra="allow"):
    full_name: str = pydantic.Field(alias="fullName")
    site: pydantic.HttpUrl | None = None


class Basket(pydantic.BaseModel, strict=True, frozen=True):
    prices: tuple[Decimal, ...]

    @pydantic.computed_field
    def total(self) -> Decimal:
        return sum(self.prices, Decimal())


class Card(pydantic.BaseModel):
    kind: Literal["card"] = "card"


class Cash(pydantic.BaseModel):
    kind: Literal["cash"] = "cash"


class Checkout(pydantic.BaseModel):
    method: Card | Cash = pydantic.Field(discriminator="kind")
