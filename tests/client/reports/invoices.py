"""The invoices that tests of reports read."""

from collections.abc import Iterable
from dataclasses import dataclass
from datetime import UTC, datetime
from decimal import Decimal
from typing import Any

import zkv

MADE = datetime(2026, 1, 31, 23, 30, tzinfo=UTC)


@dataclass
class Invoice:
    id: int
    total: Decimal
    state: str = "open"
    made: datetime = MADE


def invoices_of(app: zkv.App, **totals: Iterable[str | int]) -> "zkv.TypedCollection[Invoice]":
    """Declare the collection, and give each tenant these totals."""
    invoices = app.collection("invoices", Invoice, per_tenant=True)
    for tenant, own in totals.items():
        with app.tenant(tenant):
            invoices.insert_many([Invoice(id, Decimal(total)) for id, total in enumerate(own)])
    return invoices


def rows(report: Iterable[dict[str, Any]]) -> list[tuple[Any, ...]]:
    return [tuple(one.values()) for one in report]


def only(report: Iterable[dict[str, Any]]) -> Any:
    [(value,)] = rows(report)
    return value
