"""The tenants and invoices of the benchmark, and its reports. zkv and PostgreSQL run the same texts."""

import uuid
from datetime import timedelta
from random import Random
from typing import Any, Final, NamedTuple

from pydantic import BaseModel

from tools.application.pages.data import START, Invoice, invoices

MEDIUM, LARGE = "medium", "large"
_SMALL: Final = 145  # invoices of each other tenant
_SUM: Final = {"$sum": "$total"}
_BY_MONTH: Final[list[dict[str, Any]]] = [{"$group": {"_id": {"$month": "$made"}, "sum": _SUM}}]
_MONTHS: Final = "SELECT extract(month FROM made)::int, sum(total) FROM {invoices} GROUP BY 1 ORDER BY 1"


class Account(BaseModel):
    """The contract of a tenant, in a shared collection."""

    tenant: str
    plan: str


class Report(NamedTuple):
    """A query of one `tenant`, or of all. In its text, each store fills in how it reads `invoices` and their `lines`.

    A `pipeline` computes the same sums within one tenant. Its `_id` is None where the query groups by tenant.
    """

    tenant: str | None
    query: str
    pipeline: list[dict[str, Any]] | None = None


REPORTS: Final = {
    "months-medium": Report(MEDIUM, _MONTHS, _BY_MONTH),
    "customers-medium": Report(
        MEDIUM,
        "SELECT customer, sum(total) FROM {invoices} GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 10",
        [{"$group": {"_id": "$customer", "sum": _SUM}}, {"$sort": {"sum": -1, "_id": 1}}, {"$limit": 10}],
    ),
    "months-large": Report(LARGE, _MONTHS, _BY_MONTH),
    "open-all": Report(
        None,
        "SELECT tenant, sum(total) FROM {invoices} WHERE state = 'open' GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 20",
        [{"$match": {"state": "open"}}, {"$group": {"_id": None, "sum": _SUM}}],
    ),
    "months-all": Report(None, _MONTHS, _BY_MONTH),
    # zkv was not tuned for the following ones.
    "join-all": Report(
        None,
        """SELECT plan, state, count(*), sum(total) FROM {invoices} JOIN accounts USING (tenant)
        GROUP BY 1, 2 ORDER BY 1, 2""",
    ),
    "distinct-all": Report(
        None,
        """SELECT extract(quarter FROM made)::int, count(DISTINCT tenant), count(DISTINCT customer),
        max(total) FILTER (WHERE state = 'open') FROM {invoices} GROUP BY 1 ORDER BY 1""",
    ),
    "window-large": Report(
        LARGE,
        """SELECT customer, max(total - earlier) FROM (
            SELECT customer, total, lag(total) OVER (PARTITION BY customer ORDER BY made, total) AS earlier
            FROM {invoices}
        ) AS pairs WHERE earlier IS NOT NULL GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 10""",
    ),
    "lines-large": Report(
        LARGE, "SELECT line.count, sum(line.count * line.price) FROM {invoices}, {lines} GROUP BY 1 ORDER BY 1"
    ),
    "above-average-medium": Report(
        MEDIUM,
        """WITH sums AS (SELECT customer, sum(total) AS owed FROM {invoices} WHERE state = 'open' GROUP BY 1)
        SELECT customer, owed FROM sums WHERE owed > (SELECT avg(owed) FROM sums) ORDER BY 2 DESC, 1""",
    ),
}


def invoices_by_tenant(large: int, small_tenants: int) -> dict[str, list[Invoice]]:
    """Return the same invoices at each call. The medium tenant has a tenth of those of the large one."""
    draw, kinds = Random(2), invoices(5_000)

    def drawn() -> Invoice:
        made = START + timedelta(hours=draw.randrange(365 * 24))
        return draw.choice(kinds).model_copy(update={"id": uuid.UUID(int=draw.getrandbits(128)), "made": made})

    sizes = {MEDIUM: large // 10, LARGE: large} | {f"small{number}": _SMALL for number in range(small_tenants)}
    return {tenant: [drawn() for _ in range(size)] for tenant, size in sizes.items()}


def accounts(tenants: list[str]) -> list[Account]:
    """Give the tenants three plans in turn."""
    return [Account(tenant=name, plan=("free", "team", "business")[at % 3]) for at, name in enumerate(tenants)]
