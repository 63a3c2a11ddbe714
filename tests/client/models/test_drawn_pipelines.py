"""Drawn pipelines on documents in old and new forms agree with the same computation in Python on the read models."""

import random
from collections import defaultdict
from collections.abc import Callable
from datetime import date, datetime
from decimal import Decimal
from enum import Enum
from typing import Any
from uuid import UUID

import pytest
from bson import Decimal128
from pydantic import AliasChoices, BaseModel, ConfigDict, Field

import zkv
from tests.client.models.memory_database import holding

Rows = list[dict[str, Any]]
Step = tuple[list[dict[str, Any]], Callable[[Rows], Rows]]


class Status(Enum):
    OPEN = "open"
    PAID = "paid"


class Line(BaseModel):
    model_config = ConfigDict(validate_by_name=True)

    product: str = Field(alias="sku")
    count: int = 2


class Invoice(BaseModel):
    model_config = ConfigDict(validate_by_name=True)

    id: int
    tenant: UUID
    due: date = Field(alias="d")
    total: Decimal
    town: str = Field(validation_alias=AliasChoices("town", "city"))
    fee: Decimal = Decimal("1.5")
    status: Status = Status.OPEN
    note: str | None = None
    lines: list[Line] = Field(default=[], alias="items")


INDEXES = [[], ["due", "status"], ["total", "town", "fee"], [zkv.Index([("status", 1), ("total", 1)]), "tenant"]]
KEYS = ["tenant", "due", "total", "town", "fee", "status"]
NAMES = {"id": ["id", "_id"], "due": ["due", "d"], "lines": ["lines", "items"], "product": ["product", "sku"]}


def drawn_document(draw: random.Random, share_of_old: float) -> dict[str, Any]:
    def either(new: Any, old: Any) -> Any:
        return old if draw.random() < share_of_old else new

    tenant, day, total = UUID(int=draw.randrange(3)), draw.randint(1, 4), draw.randint(1, 5) / 2
    lines = [{"sku": draw.choice("ab"), **either({"count": draw.randint(1, 3)}, {})} for _ in range(draw.randrange(3))]
    return {
        "tenant": either(tenant, str(tenant)),
        "d": either(datetime(2026, 5, day), f"2026-05-0{day}"),
        "total": either(Decimal128(str(total)), total),
        "town": draw.choice(["Oslo", "Rome"]),
        **either({"fee": Decimal128(draw.choice("12"))}, {}),
        **either({"status": draw.choice(["open", "paid"])}, {}),
        **either({"note": draw.choice([None, "late"])}, {"removed": 1}),
        **either({"items": lines}, {}),
    }


def plain(value: Any) -> Any:
    return value.value if isinstance(value, Enum) else value


def grouped(rows: Rows, key: Callable[[Any], Any]) -> list[tuple[Any, Rows]]:
    groups = defaultdict(list)
    for row in rows:
        groups[key(row)].append(row)
    return sorted(groups.items(), key=lambda group: plain(group[0]))


class Drawing:
    """Draws stages, each with its computation in Python. The rows stay in a defined order."""

    def __init__(self, draw: random.Random, rows: Rows) -> None:
        self.draw, self.rows = draw, rows

    def name(self, name: str) -> str:
        return self.draw.choice(NAMES.get(name, [name]))

    def key(self) -> tuple[str, str, Any]:
        key = self.draw.choice(KEYS)
        return key, self.name(key), self.draw.choice(self.rows)[key]

    def match(self) -> Step:
        key, name, value = self.key()
        operator, test = self.draw.choice([("$eq", lambda a, b: a == b), ("$gte", lambda a, b: a >= b)])
        spec = self.draw.choice(
            [
                {name: {operator: value}},
                {"$expr": {operator: [f"${name}", value]}},
                {"$expr": {operator: [{"$ifNull": [f"${name}", value]}, value]}},
            ]
        )
        return [{"$match": spec}], lambda rows: [row for row in rows if test(plain(row[key]), plain(value))]

    def sort(self) -> Step:
        (key, name, _), way = self.key(), self.draw.choice([1, -1])
        stages = [{"$sort": {name: way, self.name("id"): way}}]
        return stages, lambda rows: sorted(rows, key=lambda row: (plain(row[key]), row["id"]))[::way]

    def limit(self) -> Step:
        stages, sort = self.sort()
        return [*stages, {"$skip": 1}, {"$limit": 9}], lambda rows: sort(rows)[1:10]

    def change(self) -> Step:
        key, name, value = self.key()
        spec = {"total": {"$add": ["$fee", Decimal("0.25")]}} | {name: {"$cond": ["$note", value, f"${name}"]}}
        return [{"$set": spec}], lambda rows: [
            row | {"total": row["fee"] + Decimal("0.25")} | {key: value if row["note"] else row[key]} for row in rows
        ]

    def merge(self) -> Step:
        key, _, value = self.key()
        return [{"$replaceWith": {"$mergeObjects": ["$$ROOT", {key: value}]}}], lambda rows: [
            row | {key: value} for row in rows
        ]

    def project(self) -> Step:
        (stages, sort), (key, name, _) = self.sort(), self.key()
        lines, product = self.name("lines"), self.name("product")
        counts = {"$map": {"input": f"${lines}", "in": "$$this.count"}}
        stages.append({"$project": {name: 1, f"{lines}.{product}": 1, "counts": counts}})

        def projected(row: dict[str, Any]) -> dict[str, Any]:
            products = [{"product": one["product"]} for one in row["lines"]]
            return {"id": row["id"], key: row[key], "lines": products, "counts": [one["count"] for one in row["lines"]]}

        return stages, lambda rows: list(map(projected, sort(rows)))

    def sums(self) -> Step:
        key, name, _ = self.key()
        spec = {"_id": f"${name}", "sum": {"$sum": {"$add": ["$total", "$fee"]}}, "last": {"$max": "$due"}}
        return [{"$group": spec}, {"$sort": {"_id": 1}}], lambda rows: [
            {"_id": id, "sum": sum(one["total"] + one["fee"] for one in some), "last": max(one["due"] for one in some)}
            for id, some in grouped(rows, lambda row: row[key])
        ]

    def firsts(self) -> Step:
        key, name, _ = self.key()
        stages = [{"$sort": {name: 1, "total": 1}}, {"$group": {"id": f"${name}", "least": {"$first": "$total"}}}]
        return [*stages, {"$sort": {"id": 1}}], lambda rows: [
            {"id": id, "least": min(one["total"] for one in some)} for id, some in grouped(rows, lambda row: row[key])
        ]

    def products(self) -> Step:
        lines = self.name("lines")
        group = {"_id": f"${lines}.{self.name('product')}", "count": {"$sum": f"${lines}.count"}}
        return [{"$unwind": f"${lines}"}, {"$group": group}, {"$sort": {"_id": 1}}], lambda rows: [
            {"_id": id, "count": sum(one["count"] for one in some)}
            for id, some in grouped([one for row in rows for one in row["lines"]], lambda one: one["product"])
        ]

    def count(self) -> Step:
        return [{"$count": "n"}], lambda rows: [{"n": len(rows)}] * bool(rows)

    def steps(self) -> list[Step]:
        first = self.draw.choices(
            [self.match, self.match, self.limit, self.change, self.merge], k=self.draw.randrange(4)
        )
        last = self.draw.choice([self.sort, self.project, self.sums, self.firsts, self.products, self.count])
        return [one() for one in (*first, last)]


def with_classes(value: Any) -> Any:
    if isinstance(value, dict):
        return {name: with_classes(one) for name, one in value.items()}
    return list(map(with_classes, value)) if isinstance(value, list) else (type(value), value)


@pytest.mark.parametrize("seed", [*range(8), *(pytest.param(one, marks=pytest.mark.slow) for one in range(8, 24))])
def test_a_pipeline_agrees_with_python_on_the_read_models(seed: int) -> None:
    draw = random.Random(seed)
    share_of_old, count = [0.3, 0.02, 0][seed % 3], 30 if seed < 8 else 250
    documents = [drawn_document(draw, share_of_old) for _ in range(count)]
    invoices = holding(Invoice, *documents, indexes=INDEXES[seed % 4])
    for name in ("d", "status"):  # so that a `$group` can jump through an index
        invoices.raw.create_index(name, name=f"{name}_arrays", partialFilterExpression={name: {"$type": "array"}})
    rows = [one.model_dump() for one in invoices.find()]
    for _ in range(20):
        pipeline, expected = [], rows
        for stages, compute in Drawing(draw, rows).steps():
            pipeline, expected = pipeline + stages, compute(expected)
        assert with_classes(invoices.aggregate(pipeline).to_list()) == with_classes(expected), pipeline
