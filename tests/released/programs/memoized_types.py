"""The types of the arguments and results of memoized functions."""

import enum
import pickle
from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from pathlib import Path
from types import SimpleNamespace
from typing import Annotated, Literal
from uuid import UUID
from zoneinfo import ZoneInfo

from bson import ObjectId
from typing_extensions import TypedDict

from tests.released.programs import values
from tests.released.programs.program import Site, attempt, program, program_without_data


@dataclass(frozen=True)
class Key:
    a: int
    b: tuple = ()


class Colour(enum.Enum):
    RED = 1


class Text(str):
    pass


class Payload(TypedDict):
    id: int


ARGUMENTS = [
    *(None, True, 1, 1.5, "é", b"x", Decimal("1.0"), UUID(int=1), ObjectId("0" * 24), Path("/a"), Text("x")),
    *(date(2026, 1, 1), timedelta(days=1), Colour.RED, [1, (2,)], {"a": {1}}, Key(1)),
    *(datetime(2026, 1, 1, tzinfo=zone) for zone in (None, UTC, ZoneInfo("Europe/Madrid"))),
    *(values.Pair(1), values.Wide(id=1, email="e"), values.Excluding(a=1), values.Extra(z=1), values.ArrayStruct(1)),
    *(values.with_cached_total(), values.Interval(1, 2), values.Root([values.Narrow(id=1)]), values.WithAttrs(1)),
]
RETURN_TYPES = [
    *(Literal[1, "a"], Annotated[int, []], Callable[[int], int], tuple[int, ...]),
    *(values.Root, Colour, Payload, values.WithAttrs, values.Pair),
    *("undefined.Name", 5, [int], "1 +", dict[str, "Undefined"]),  # noqa: F821
]


@program
def memo_argument_keys(site: Site) -> object:
    """Which arguments miss the entry that the older version has stored for them?"""
    function = site.app.memoize(ttl_s=9999, name="f")(lambda x: "stored" if site.writing else "again")
    results = [(type(argument).__name__, attempt(function, argument)) for argument in ARGUMENTS]
    return [(name, result) for name, result in results if result != "stored"]


@program_without_data
def memo_shared_name_two_types(site: Site) -> object:
    """Count the misses of two functions that have one name, and read the same entry as different types."""
    calls = []

    @site.app.memoize(ttl_s=9999, name="f")
    def as_dict(x) -> dict[str, int]:
        calls.append(x)
        return {"id": x}

    @site.app.memoize(ttl_s=9999, name="f")
    def as_model(x) -> values.Narrow:
        calls.append(x)
        return values.Narrow(id=x)

    as_dict(1)
    calls.clear()
    for _ in range(3):
        as_dict(1)
        as_model(1)
    return len(calls)


@program
def memo_return_types(site: Site) -> object:
    """A function with a codec has an odd or invalid annotation of its result."""
    codec = SimpleNamespace(encode=pickle.dumps, decode=pickle.loads)

    def call(name: str, annotation: object) -> object:
        def function(x) -> annotation:
            return 1

        return site.app.memoize(ttl_s=9999, name=name, codec=codec)(function)(1)

    return [attempt(call, f"f{n}", annotation) for n, annotation in enumerate(RETURN_TYPES)]
