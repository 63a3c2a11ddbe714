"""A report reads only the declared collections of its tenant, and changes nothing."""

from pathlib import Path

import pytest
from msgspec.structs import replace

import zkv
from tests.client.reports.invoices import Invoice, invoices_of, only, rows
from zkv.client.documents.blocking import run
from zkv.client.reports.blocking import checked
from zkv.client.reports.requests import Surroundings
from zkv.core.formats import apps, tenants
from zkv.documents.store.following.snapshot_source import SnapshotSource

pytestmark = pytest.mark.cluster

TOTAL = "SELECT sum(total) FROM invoices"


def test_report_covers_its_tenant_or_all(app: zkv.App) -> None:
    invoices_of(app, a=[1, 2], b=[10])
    app.collection("rates", Invoice).insert_one(Invoice(0, 5))
    app.tenants.create("empty")
    record = tenants.decode_record(app.client.get(key := tenants.row_key(app.name, "b"), table=apps.TABLE))
    app.client.put(key, tenants.encode_record(replace(record, holds_jobs=True)), table=apps.TABLE)
    joined = "SELECT sum(invoices.total * rates.total) FROM invoices, rates"
    with app.tenant("a"):
        report = app.sql(joined)
        assert only(app.sql(TOTAL, all_tenants=True)) == 13
        for query in ("SELECT tenant FROM invoices", "FROM tenants"):
            with pytest.raises(zkv.InvalidRequest, match=r"(?s)tenant.*all_tenants=True"):
                app.sql(query)
    with app.tenant("b"):
        assert (only(app.sql(joined)), only(report)) == (50, 15)
    every = "SELECT tenant, held, sum(total) FROM tenants LEFT JOIN invoices USING (tenant) GROUP BY ALL ORDER BY 1"
    assert rows(app.sql(every, all_tenants=True)) == [("a", False, 3), ("b", True, 10), ("empty", False, None)]
    app.tenants.drop("a")
    app.tenants.release_jobs("b")
    assert rows(app.sql(every, all_tenants=True)) == [("b", False, 10), ("empty", False, None)]

    assert only(app.sql("SELECT total FROM rates")) == 5
    with pytest.raises(zkv.InvalidRequest, match=r"no tenant is set.*all_tenants=True"):
        app.sql(TOTAL)
    with pytest.raises(zkv.InvalidRequest, match="True or False"):
        app.sql(TOTAL, all_tenants="no")


def test_block_does_not_reach_a_new_tenant_of_the_same_name(app: zkv.App) -> None:
    invoices_of(app, a=[1])
    with app.tenant("a"):
        report = app.sql(TOTAL)
    assert only(report) == 1
    app.tenants.drop("a")
    with app.tenant("a"), pytest.raises(zkv.NoSuchTenant):
        app.sql(TOTAL).to_list()
    app.tenants.create("a")
    invoices_of(app, a=[7])
    with pytest.raises(zkv.NoSuchTenant):
        report.to_list()
    with app.tenant("a"):
        assert only(app.sql(TOTAL)) == 7


def test_report_only_reads_its_tables(app: zkv.App, tmp_path: Path) -> None:
    invoices_of(app, a=[1], b=[10])
    (file := tmp_path / "own.csv").write_text("a\n1\n")
    variable = app.sql("SELECT 1").to_list()  # noqa: F841  # a query names it
    refused = [
        *("DELETE FROM invoices", f"{TOTAL}; {TOTAL}", "SET threads = 8", "CREATE TABLE other AS SELECT 1", ""),
        *("WITH x AS (DELETE FROM invoices RETURNING *) FROM x", f"WITH x AS (COPY invoices TO '{file}') SELECT 1"),
        *(f"FROM '{file}'", f"FROM read_text('{file}')", f"ATTACH '{tmp_path}/own.db'", "FROM variable"),
        *("FROM stored.t0", "FROM duckdb_tables()", "FROM information_schema.tables", "FROM query('SELECT 1')"),
    ]
    with app.tenant("a"):
        assert only(app.sql(TOTAL)) == 1
        for query in refused:
            with pytest.raises(zkv.InvalidRequest):
                app.sql(query).to_list()
        names = ("enable_external_access", "lock_configuration", "TimeZone")
        assert [only(app.sql("SELECT current_setting(?)", [name])) for name in names] == [False, True, "UTC"]
        with pytest.raises(zkv.InvalidRequest, match="has failed"):
            app.sql("SELECT state::INT FROM invoices").to_list()
        assert only(app.sql(f"{TOTAL} WHERE state = ?", ["' OR true --"])) is None
        assert only(app.sql(TOTAL)) == 1
    assert (list(tmp_path.iterdir()), file.read_text()) == ([file], "a\n1\n")


@pytest.mark.parametrize("values", ["open", {"other": 1}, [1, 2], [object()], {1: 2}])
def test_values_must_match_the_parameters(app: zkv.App, values: object) -> None:
    assert only(app.sql("SELECT ?", ["open"])) == "open"
    with pytest.raises(zkv.InvalidRequest):
        app.sql("SELECT ?", values).to_list()


def test_report_does_not_see_the_values_of_an_earlier_one(app: zkv.App) -> None:
    assert only(app.sql("SELECT ?", ["private"])) == "private"
    with pytest.raises(zkv.InvalidRequest) as refused:
        app.sql("SELECT COLUMNS(getvariable('value0')) FROM range(1)")
    assert "private" not in str(refused.value)


def test_function_of_a_transaction_cannot_report(app: zkv.App) -> None:
    earlier = app.sql("SELECT 1")

    def function(_: zkv.Transaction) -> int:
        for call in (lambda: app.sql("SELECT 1"), earlier.to_list):
            with pytest.raises(zkv.InvalidRequest, match="no part of a transaction"):
                call()
        with zkv.outside_transaction():
            return only(earlier)

    assert app.transact(function) == 1


@pytest.mark.parametrize("all_tenants", [False, True])
def test_cached_result_ends_with_a_tenant_that_it_has_read(app: zkv.App, *, all_tenants: bool) -> None:
    invoices = invoices_of(app, a=[1])

    @app.memoize(ttl_s=600, name="count")
    def count() -> int:
        with app.tenant("a"):
            return only(app.sql("SELECT count(*) FROM invoices", all_tenants=all_tenants))

    assert count() == 1
    with app.tenant("a"):
        invoices.insert_one(Invoice(9, 1))
    assert count() == 1
    app.tenants.drop("a")
    app.tenants.create("a")
    assert count() == 0


def test_run_with_a_source_of_its_own_can_write_only_the_given_files(app: zkv.App, tmp_path: Path) -> None:
    invoices_of(app, a=["1.50"])
    request, file = app.sql(TOTAL, all_tenants=True)._request, tmp_path / "out.csv"

    def write(path: Path) -> None:
        store, deadline = request.begin()
        ask = request.ask_until(deadline)
        around = Surroundings(store, deadline, lambda steps: run(ask, steps), SnapshotSource, [str(file)])
        copy = f"COPY ({TOTAL}) TO '{path}' (HEADER false)"
        checked(request).run(around, lambda query: query.connection.execute(copy, query.values).fetchall())

    write(file)
    with pytest.raises(zkv.InvalidRequest, match="Permission"):
        write(tmp_path / "other.csv")
    assert file.read_text() == "1.50\n"
