"""The result of a report depends on its text, its values and the data, and not on what the process has done before."""

from decimal import Decimal

import pytest

import zkv
from tests.client.reports.invoices import Invoice, invoices_of, only
from zkv.client.reports.pool import Pool

pytestmark = pytest.mark.cluster


@pytest.mark.parametrize("first", [None, 0, 1])
def test_report_sees_commits_whatever_its_first_value_was(app: zkv.App, first: int | None) -> None:
    invoices = invoices_of(app, a=[1])
    query = "SELECT nullif(?, 0) * (SELECT sum(total) FROM invoices)"
    with app.tenant("a"):
        assert only(app.sql(query, [first])) == (first or None)
        invoices.insert_one(Invoice(1, Decimal(99)))
        assert only(app.sql(query, [10])) == 1_000
    with pytest.raises(zkv.InvalidRequest, match="no tenant is set"):
        app.sql(query, [first])


def test_nothing_remains_of_a_dropped_tenant_in_the_copy_of_its_name(app: zkv.App, pool: Pool) -> None:
    invoices_of(app, a=["777.123456"])
    with app.tenant("a"):
        assert str(only(app.sql("SELECT total FROM invoices"))) == "777.123456"
    app.tenants.drop("a")
    app.tenants.create("a")
    invoices_of(app, a=["2.5"])
    with app.tenant("a"):
        assert str(only(app.sql("SELECT total FROM invoices"))) == "2.5"
    [copy] = pool._idle.values()
    assert copy.instance.connection.execute("SELECT table_name FROM duckdb_tables()").fetchall() == [("t1",)]
