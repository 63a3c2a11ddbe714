"""Reports equal the same computation on the read models, for drawn models, older forms and histories of writes."""

import dataclasses
import enum
from collections import Counter
from collections.abc import Callable
from datetime import date, datetime, timedelta
from decimal import Decimal, localcontext
from random import Random
from typing import Any, NamedTuple
from uuid import UUID

import pydantic
import pytest
from bson import Decimal128, Int64

import zkv
from tests.client.reports.invoices import rows

pytestmark = pytest.mark.cluster


class Color(enum.Enum):
    RED = "red"
    BLUE = "blue"


class Drawn(NamedTuple):
    """An annotation, and what draws a stored value for it, in today's form or in an older one."""

    hint: Any
    stored: Callable[[Random], Any]


def amount(draw: Random) -> Any:
    value = Decimal(draw.randrange(-(10 ** draw.choice([2, 9, 21])), 10**9)).scaleb(-draw.choice([0, 2, 2, 2, 3, 11]))
    return draw.choice([Decimal128(value), Decimal128(value), str(value), draw.randrange(100)])


def moment(draw: Random) -> Any:
    value = datetime(2026, 1, 1) + timedelta(milliseconds=draw.randrange(-(10**13), 10**12))
    return draw.choice([value, value, f"{value.isoformat()}+05:30"])


AMOUNT = Drawn(Decimal, amount)
SCALARS = [
    AMOUNT,
    Drawn(datetime, moment),
    Drawn(date, lambda draw: draw.choice([datetime(2026, 2, draw.randint(1, 28)), "1999-12-31"])),
    Drawn(int, lambda draw: draw.choice([0, Int64(1), 2**63 - 1, draw.randrange(-99, 99)])),
    Drawn(float, lambda draw: draw.choice([draw.random(), 5e-324, 1e308, 3])),
    Drawn(str, lambda draw: "".join(draw.choices("aA'\"\\\0é😀 ", k=draw.randrange(4)))),
    Drawn(bool, lambda draw: draw.random() < 0.5),
    Drawn(bytes, lambda draw: draw.randbytes(draw.randrange(3))),
    Drawn(timedelta, lambda draw: draw.randrange(-(10**9), 10**9) / 1_000),
    Drawn(UUID, lambda draw: draw.choice([UUID, lambda int: str(UUID(int=int))])(int=draw.getrandbits(128))),
    Drawn(Color, lambda draw: draw.choice(["red", "blue"])),
]


def drawn_type(draw: Random, depth: int, *, of_pydantic: bool) -> Drawn:
    if not depth or draw.random() < 0.5:
        return draw.choice(SCALARS)
    if draw.random() < 0.4:
        return drawn_model(draw, depth - 1, {}, of_pydantic=of_pydantic)
    hint, stored = drawn_type(draw, depth - 1, of_pydantic=of_pydantic)
    return draw.choice(
        [
            Drawn(list[hint], lambda draw: [stored(draw) for _ in range(draw.randrange(3))]),
            Drawn(dict[str, hint], lambda draw: {key: stored(draw) for key in draw.sample("aAb", draw.randrange(3))}),
            Drawn(hint | None, lambda draw: draw.choice([None, stored(draw)])),
        ]
    )


def drawn_model(draw: Random, depth: int, required: dict[str, Drawn], *, of_pydantic: bool) -> Drawn:
    """Its documents can lack the fields that have defaults, and can have an undeclared one."""
    own = required | {name: drawn_type(draw, depth, of_pydantic=of_pydantic) for name in ("order", "Two", "three")}
    defaults = {"added": (Drawn(Decimal, amount), Decimal("0.5")), "note": (Drawn(str | None, lambda _: "a"), None)}
    names = {name: f"{name}_stored" if of_pydantic and draw.random() < 0.3 else name for name in (*own, *defaults)}
    names["id"] = "id"
    fields = {name: (one.hint, ...) for name, one in own.items()}
    fields |= {name: (one.hint, default) for name, (one, default) in defaults.items()}
    if of_pydantic:
        infos = {name: (hint, pydantic.Field(default, alias=names[name])) for name, (hint, default) in fields.items()}
        model = pydantic.create_model("Drawn", **infos)
    else:
        specs = [(name, hint) if default is ... else (name, hint, default) for name, (hint, default) in fields.items()]
        model = dataclasses.make_dataclass("Drawn", specs)

    def stored(draw: Random) -> dict[str, Any]:
        present = own | {name: one for name, (one, _) in defaults.items() if draw.random() < 0.7}
        undeclared = {"gone": 1} if draw.random() < 0.2 else {}
        return {names[name]: one.stored(draw) for name, one in present.items() if name != "id"} | undeclared

    return Drawn(model, stored)


def plain(value: Any) -> Any:
    if isinstance(value, pydantic.BaseModel):
        return plain(value.model_dump())
    if dataclasses.is_dataclass(value):
        return plain(dataclasses.asdict(value))
    if isinstance(value, dict):
        return {name: plain(one) for name, one in value.items()}
    if isinstance(value, list):
        return list(map(plain, value))
    return value.value if isinstance(value, enum.Enum) else value


@pytest.mark.parametrize("seed", [0, 1, *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(2, 10))])
def test_reports_equal_the_read_models(app: zkv.App, seed: int) -> None:
    draw = Random(seed)
    required = {"id": Drawn(int, Random.random), "total": AMOUNT, "color": SCALARS[-1]}
    model, stored = drawn_model(draw, 2, required, of_pydantic=seed % 2 == 0)
    things = app.collection("things", model, per_tenant=True)
    for step in range(12):
        tenant = draw.choice("ab")
        if draw.random() < 0.1:
            app.tenants.drop(tenant)
            app.tenants.create(tenant)
        with app.tenant(tenant):
            if not step:
                things.count_documents({})
            for _ in range(draw.randrange(5)):
                things.raw.replace_one({"_id": draw.randrange(8)}, stored(draw), upsert=True)
            things.delete_one({"id": draw.randrange(12)})
            things.update_one({"id": draw.randrange(8)}, {"$set": {"total": Decimal(step).scaleb(-step)}})
            read = things.find(sort=[("id", 1)]).to_list()
            names = draw.sample(["total", "color", "order", "Two", "three", "added", "note"], draw.randint(1, 3))
            columns = ", ".join(f'"{name}"' for name in names)
            wanted = [{name: plain(getattr(one, name)) for name in names} for one in read]
            assert app.sql(f"SELECT {columns} FROM things ORDER BY id").to_list() == wanted
            if step > 8:
                assert app.sql("FROM things ORDER BY id", into=model).to_list() == read
        query = "SELECT (tenant, color), sum(total + added) FROM things GROUP BY tenant, color"
        assert dict(rows(app.sql(query, all_tenants=True))) == sums_of(app, things)


def sums_of(app: zkv.App, things: "zkv.TypedCollection[Any]") -> dict[tuple[str, str], Decimal]:
    sums: Counter[Any] = Counter()
    for tenant in app.tenants:
        with app.tenant(tenant), localcontext(prec=60):
            for one in things.find():
                sums[tenant, one.color.value] += one.total + one.added
    return dict(sums)
