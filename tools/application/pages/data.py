"""The invoices of the benchmark, and its queries. Each of four accounts has a quarter of the invoices."""

import enum
import uuid
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from random import Random
from typing import Any, Final

from pydantic import BaseModel

START: Final = datetime(2026, 1, 1, tzinfo=UTC)
YEAR: Final = datetime(2027, 1, 1, tzinfo=UTC)
INDEX: Final = [("account", 1), ("made", -1)]
NEWEST: Final = [("made", -1)]
OWN: Final = {"account": 1, "made": {"$gte": START, "$lt": YEAR}}
MONTHS: Final[list[dict[str, Any]]] = [
    {"$match": OWN},
    {"$group": {"_id": {"$month": "$made"}, "sum": {"$sum": "$total"}}},
]
TOP: Final[list[dict[str, Any]]] = [
    {"$match": OWN},
    {"$group": {"_id": "$customer", "sum": {"$sum": "$total"}}},
    {"$sort": {"sum": -1}},
    {"$limit": 10},
]
ABSENT: Final = uuid.UUID(int=7)


class State(enum.StrEnum):
    """Whether an invoice is paid."""

    OPEN = "open"
    PAID = "paid"


class Line(BaseModel):
    """One of the three lines of an invoice."""

    text: str
    count: int
    price: Decimal


class Invoice(BaseModel):
    """What each store returns."""

    id: uuid.UUID
    account: int
    customer: int
    state: State
    made: datetime
    total: Decimal
    lines: list[Line]
    note: str | None = None


@dataclass
class Stop:
    """A part of a `Trip`."""

    day: date
    state: State
    seats: list[int]


@dataclass
class Trip:
    """A second model, of dataclasses with enums, dates and nested lists."""

    id: int
    booked: datetime
    state: State
    stops: list[Stop]


def invoices(count: int) -> list[Invoice]:
    """Return the same invoices at each call."""
    draw, found = Random(1), []
    for number in range(count):
        lines = [_line(draw) for _ in range(3)]
        invoice = Invoice(
            id=uuid.UUID(int=draw.getrandbits(128), version=4),
            account=number % 4,
            customer=draw.randrange(200),
            state=draw.choice([*State]),
            made=START + timedelta(seconds=number * 1_500),
            total=sum((line.count * line.price for line in lines), Decimal(0)),
            lines=lines,
        )
        found.append(invoice)
    return found


def trips(count: int) -> list[Trip]:
    """Return trips with three stops each."""
    stops = [Stop(date(2026, 5, day), State.OPEN, [day, day + 1]) for day in (1, 2, 3)]
    return [Trip(number, START + timedelta(hours=number), State.PAID, stops) for number in range(count)]


def _line(draw: Random) -> Line:
    text, count = draw.randbytes(20).hex(), draw.randint(1, 9)
    return Line(text=text, count=count, price=Decimal(draw.randrange(100, 99_999)) / 100)
