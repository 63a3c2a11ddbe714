"""Values that users store through a codec, as a row and as a job."""

import collections
import uuid
from collections.abc import Callable
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from typing import Any
from zoneinfo import ZoneInfo

import pydantic
from flask.sessions import SecureCookieSession
from markupsafe import Markup
from ruamel.yaml import YAML
from sqlalchemy.ext.mutable import MutableDict, MutableList

from tests.released.usage import models as m
from tests.released.usage.case import Case, Site, expect

NOON = datetime(2026, 7, 1, 12, tzinfo=UTC)


def stored(codec: Any, value: object, content: Callable[[Any], object] = lambda one: one) -> Case:
    """The value must return with an equal `content`."""

    def write(site: Site) -> None:
        site.client.table("default", codec=codec).put(site.name, value)
        for _ in ("before the upgrade", "after it"):
            site.client.queue(site.name, codec=codec).put(value)

    def read(site: Site) -> None:
        expect(content(site.client.table("default", codec=codec).get(site.name)), content(value))
        job = site.client.queue(site.name, codec=codec).claim(timeout_s=30)
        with job:
            expect(content(job.value), content(value))

    return Case(write, read)


def changed(mapping: dict[str, int]) -> dict[str, int]:
    """Set an item, which such a mapping notes in an attribute."""
    mapping["user"] = 7
    return mapping


def measured(square: m.Square) -> m.Square:
    assert square.perimeter
    return square


def write_invoices(site: Site) -> None:
    for place in range(3):
        site.client.table("default", codec=m.Invoice).put(f"{site.name}/{place}", m.Invoice())


def read_invoices(site: Site) -> None:
    invoices, drawn = site.client.table("default", codec=m.Invoice), next(m.INVOICE_NUMBERS)
    expect([invoices.get(f"{site.name}/{place}").number for place in range(3)], [1, 2, 3])
    expect(next(m.INVOICE_NUMBERS), drawn + 1)


CASES = {
    "plain JSON": stored("json", {"näme": [1, -2.5, None, True, {"": "\0😀"}], "large": 2**63}),
    "plain msgpack": stored("msgpack", {1: b"\xff", "at": NOON}),
    "Counter": stored("json", collections.Counter("hello")),
    "defaultdict": stored("json", collections.defaultdict(list, a=[1])),
    "OrderedDict": stored("json", collections.OrderedDict(b=1, a=2), lambda one: list(one.items())),
    "StrEnum in JSON": stored("json", {"colour": m.Colour.RED}),
    "dict with dates as keys": stored(dict[date, Decimal], {NOON.date(): Decimal("1.10")}, repr),
    "time with a zone": stored(datetime, NOON.astimezone(ZoneInfo("Europe/Madrid"))),
    "NamedTuple with an int as float": stored(m.Point, m.Point(1, 2)),
    "TypedDict": stored(m.Film, m.Film(title="Dune", years=[1984, 2021])),
    "Flask session": stored("json", changed(SecureCookieSession())),
    "Markup as text": stored("text", Markup("<b>tea</b>")),
    "SQLAlchemy MutableDict": stored("json", changed(MutableDict())),
    "SQLAlchemy MutableList": stored(list[int], MutableList([1, 2])),
    "ruamel.yaml mapping": stored("json", YAML().load("hosts: [a, b]  # both\nport: 80")),
    "dataclass with standard types": stored(
        m.Payment,
        m.Payment(uuid.UUID(int=5), Decimal("0.10"), NOON, timedelta(3), m.Colour.RED, frozenset("ab"), b"\0"),
    ),
    "generic dataclass": stored(m.Page[m.Point], m.Page[m.Point]([m.Point(1, 2.5)])),
    "dataclass that converts": stored(m.Booking, m.Booking("2026-01-02")),
    "list of dataclasses that convert": stored(list[m.Booking], [m.Booking("2026-01-02")]),
    "dataclass that draws a number": Case(write_invoices, read_invoices),
    "dataclass with an Event": stored(m.Upload, m.Upload("a.png"), lambda one: (one.path, one.finished.is_set())),
    "dataclass with derived values": stored(m.Square, measured(m.Square(3))),
    "msgspec Struct": stored(m.Reading, m.Reading("roof")),
    "attrs with a validator": stored(m.Product, m.Product(" tea ", [1])),
    "attrs that converts": stored(m.Holiday, m.Holiday("2026-12-25")),
    "pydantic dataclass that converts": stored(m.Post, m.Post("a,b")),
    "pydantic dataclass that rejects its own output": stored(m.MendedPhone, m.MendedPhone("600")),
    "pydantic with a private attribute": stored(m.Order, m.Order(product="tea"), m.Order.model_dump),
    "pydantic with an alias and extras": stored(
        m.Profile, m.Profile(fullName="Ada", site="https://example.org", age=3)
    ),
    "pydantic with a computed field": stored(m.Basket, m.Basket(prices=(Decimal("1.10"), Decimal(2)))),
    "pydantic with a tagged union": stored(m.Checkout, m.Checkout(method=m.Cash())),
    "pydantic RootModel": stored(pydantic.RootModel[list[int]], pydantic.RootModel[list[int]]([1, 2])),
    "list of pydantic models": stored(list[m.Card], [m.Card()]),
}
