"""The rows of a report can be cached without a type of their own."""

from typing import Any

import pytest

import zkv
from tests.client.reports.invoices import invoices_of

pytestmark = pytest.mark.cluster

QUERY = """SELECT sum(total) AS total, 19.90 AS price, DATE '2026-01-31' AS day, TIME '09:30' AS hour,
    INTERVAL 2 DAY AS term, TIMESTAMPTZ '2026-01-31 09:30:00+01' AS made,
    UUID '00000000-0000-0000-0000-000000000007' AS id FROM invoices"""


def test_cached_rows_equal_those_of_the_report(app: zkv.App) -> None:
    invoices_of(app, a=[1, 2])
    computed = []

    @app.memoize(ttl_s=60, name="totals")
    def totals() -> list[dict[str, Any]]:
        computed.append(list(app.sql(QUERY, all_tenants=True)))
        return computed[0]

    assert [repr(totals()), repr(totals())] == [repr(computed[0])] * 2
    assert len(computed) == 1
