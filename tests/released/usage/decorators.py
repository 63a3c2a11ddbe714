"""Functions that users memoize: under other decorators, and with arguments of their own classes."""

import contextlib
import functools
import logging
import threading
import uuid
from collections.abc import Callable, Iterator
from datetime import date
from decimal import Decimal
from typing import Any

import pydantic
import tenacity
from opentelemetry import trace

from tests.released.usage import models as m
from tests.released.usage.case import Case, Site, expect

Function = Callable[..., Any]
SOURCE = {"price": 0}  # stands for the database that the functions read


def unchanged(function: Function) -> Function:
    return function


def memoized(
    decorator: Function = unchanged, product: object = "tea", name: str | None = None, fails_in: str = ""
) -> Case:
    """A result must be cached until its invalidation, and another call must not get it."""

    @functools.cache
    def create_app(site: Site) -> Any:
        def price(product, count=1, page=1, size=20, sort="name", language="en", least=None, most=None, tag=None):
            return SOURCE["price"] * count

        price.__qualname__ += f"_{site.name}"  # as if each case had a function of its own
        return site.client.table("default", codec=int).memoize(ttl_s=3600, name=name)(decorator(price))

    def write(site: Site) -> None:
        price = create_app(site)
        SOURCE["price"] = 4
        expect((price(product), price(product, count=2)), (4, 8))
        SOURCE["price"] = 5
        expect((price(product), price(product, count=2), price("other")), (4, 8, 5))

    def read(site: Site) -> None:
        price = create_app(site)
        SOURCE["price"] = 4
        expect(price(product, count=2), 8)  # a miss is as right as a hit
        for new in (6, 7):
            SOURCE["price"] = new
            price.invalidate(product)
            expect(price(product), new)

    return Case(write, read, fails_in)


def logged(function: Function) -> Function:
    @functools.wraps(function)
    def wrapper(*args: object, **kwargs: object) -> object:
        logging.getLogger(__name__).debug("called with %r", args)
        return function(*args, **kwargs)

    return wrapper


def locked(function: Function) -> Function:
    lock = threading.Lock()

    @functools.wraps(function)
    def wrapper(*args: object, **kwargs: object) -> object:
        with lock:
            return function(*args, **kwargs)

    return wrapper


def in_spanish(function: Function) -> Function:
    @functools.wraps(function)
    def wrapper(*args: object, **kwargs: object) -> object:
        return function(*args, language="es", **kwargs)

    return wrapper


class Counted:
    def __init__(self, function: Function) -> None:
        functools.update_wrapper(self, function)
        self.calls = 0

    def __call__(self, *args: object, **kwargs: object) -> object:
        self.calls += 1
        return self.__wrapped__(*args, **kwargs)


@contextlib.contextmanager
def session() -> Iterator[None]:
    yield


CASES = {
    "memoize a plain function": memoized(),
    "memoize over a log line": memoized(logged),
    "memoize over a lock": memoized(locked, fails_in="0.6.0"),
    "memoize over a supplied argument": memoized(in_spanish),
    "memoize over a callable object": memoized(Counted, fails_in="0.6.0"),
    "memoize over a context manager": memoized(session(), fails_in="0.6.0"),
    "memoize over singledispatch": memoized(functools.singledispatch, fails_in="0.6.0"),
    "memoize over validate_call": memoized(pydantic.validate_call, fails_in="0.6.0"),
    "memoize with a name over validate_call": memoized(pydantic.validate_call, name="validated", fails_in="0.6.0"),
    "memoize with a name over a lock": memoized(locked, name="locked"),
    "memoize over tenacity": memoized(tenacity.retry(stop=tenacity.stop_after_attempt(3)), fails_in="0.6.0"),
    "memoize over an OpenTelemetry span": memoized(trace.NoOpTracer().start_as_current_span("price"), fails_in="0.6.0"),
    "memoize by standard types": memoized(product=(date(2026, 1, 2), Decimal("1.10"), uuid.UUID(int=5), m.Colour.RED)),
    "memoize by a dict and a set": memoized(product={"b": {1, 2}, "a": None}),
    "memoize by a dataclass": memoized(product=m.Booking("2026-01-02")),
    "memoize by a pydantic model": memoized(product=m.Checkout(method=m.Card())),
}
