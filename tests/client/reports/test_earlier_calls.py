"""The result of a report depends on its text, its values and the data, and not on what the process has done before."""

from dataclasses import dataclass
from decimal import Decimal
from pathlib import Path
from random import Random
from typing import Any

import pytest

import zkv
from tests.client.reports.invoices import Invoice, invoices_of, only, rows
from zkv.cli.main import run
from zkv.client.reports.limits import COPY_BYTES_MIN
from zkv.client.reports.pool import Pool, pool_of_process

pytestmark = pytest.mark.cluster

NUMBERS, TEXTS = [None, 0, 1, 3, Decimal("0.5")], [None, "", "open", "%p%", "7"]
# Each form of an expression, with the values that its parameter can get. Many become NULL for some of them.
FORMS = {
    "? * {}": NUMBERS,
    "nullif(?, 0) * {}": NUMBERS,
    "nullif(?::INT, 0) + {}": [None, 0, 1],
    "coalesce(?, {})": NUMBERS,
    "try_cast(? AS INT) * {}": TEXTS,
    "length(? || {}::TEXT)": TEXTS,
    "?::INT[][2] * {}": [None, [1], [1, 2]],
    "len(range(?)) + {}": [None, 2, 5_000],
}
SOURCES = [
    "(SELECT count(*) FROM invoices)",
    "(SELECT max(year(made)) FROM invoices)",
    "(SELECT sum(total) FROM invoices)",
    "(SELECT sum(length(state)) FROM rates)",
    "(SELECT coalesce(sum(total), 0.001) FROM rates)",
    "(WITH rates AS (FROM invoices) SELECT max(id) FROM rates)",
    "(SELECT min(length(stats(state).min)) FROM invoices)",
]


@pytest.mark.parametrize("first", [None, 0, 1])
@pytest.mark.parametrize("mark", ["?", "?::INT"])
def test_report_sees_commits_whatever_its_first_value_was(app: zkv.App, first: int | None, mark: str) -> None:
    invoices = invoices_of(app, a=[1])
    query = f"SELECT nullif({mark}, 0) * (SELECT sum(total) FROM invoices)"
    with app.tenant("a"):
        assert only(app.sql(query, [first])) == (first or None)
        invoices.insert_one(Invoice(1, Decimal(99)))
        assert only(app.sql(query, [10])) == 1_000
    with pytest.raises(zkv.InvalidRequest, match="no tenant is set"):
        app.sql(query, [first])


@pytest.mark.parametrize("as_table", [False, True])
@pytest.mark.parametrize(
    "condition",
    [
        "1 = ANY([id])",
        "EXISTS (SELECT 1 FROM unnest([id, 5]) AS items(item) WHERE item = 1)",
        "id NOT IN (SELECT id FROM invoices AS larger WHERE larger.total > invoices.total) AND id > 0",
    ],
)
def test_first_report_can_count_by_a_correlated_subquery(app: zkv.App, condition: str, as_table: bool) -> None:
    invoices = invoices_of(app, a=[1, 2])
    with app.tenant("a"):
        invoices.raw.update_one({"_id": 0}, {"$set": {"made": "no time"}})  # the query does not read this column
        report = app.sql(f"SELECT count(*) FROM invoices WHERE {condition}")
        assert only(report.to_arrow().to_pylist() if as_table else report) == 1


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


def test_scale_is_that_of_the_present_documents(app: zkv.App) -> None:
    @dataclass
    class Line:
        price: Decimal

    @dataclass
    class Order:
        id: int
        total: Decimal
        lines: list[Line]
        by_name: dict[str, Line]

    orders = app.collection("orders", Order)
    for id, price in enumerate(map(Decimal, ["2.5", "1.50", "0.125"])):
        orders.insert_one(Order(id, price, [Line(price)], {"price": Line(price)}))
    query = "SELECT total::TEXT, lines[1].price::TEXT, by_name['price'].price::TEXT FROM orders WHERE id = 0"
    for id, shown in [(3, "2.500"), (2, "2.50"), (1, "2.5")]:
        orders.delete_one({"id": id})
        assert rows(app.sql(query)) == [(shown,) * 3]


def drawn_query(draw: Random) -> tuple[str, list[list[Any]]]:
    """Return a text, and the values that each of its parameters can get."""
    value, choices = draw.choice(SOURCES), []
    for form in draw.choices(list(FORMS), k=draw.randint(1, 2)):
        value, choices = form.format(f"({value})"), [FORMS[form], *choices]
    return f"SELECT {value} AS value, {draw.choice(SOURCES[:4])} AS beside", choices


def outcome(app: zkv.App, tenant: str | None, query: str, values: list[Any]) -> str:
    try:
        with app.tenant(tenant):
            return repr(rows(app.sql(query, values, all_tenants=tenant is None)))
    except (zkv.InvalidRequest, zkv.CodecError) as error:
        return type(error).__name__


def outcome_without_history(app: zkv.App, *call: Any) -> str:
    """All that a process keeps of its reports is in its pool and its catalogues."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(pool_of_process, "_value", new := Pool(256 * 1024 * 1024))
        patch.setattr(app._declared, "catalogues", {})
        found = outcome(app, *call)
    for one in [*new._idle.values(), *new._planners]:
        one.instance.close()
    return found


def change(app: zkv.App, draw: Random, folder: Path, step: int) -> None:
    tenant, kind = draw.choice("ab"), draw.random()
    if kind < 0.1:
        app.tenants.drop(tenant)
        app.tenants.create(tenant)
    elif kind < 0.2:
        source, target = f"{app.name}/{draw.choice('ab')}", ["--as", tenant, "--replace", "--yes"]
        assert run(["restore", str(folder), "--tenant", source, *target]) == 0
    with app.tenant(tenant):
        collection = draw.choice([invoices_of(app), app.collection("rates", Invoice)])
        total = Decimal(draw.randrange(1_000)).scaleb(-draw.choice([0, 2, 2, 4]))
        collection.insert_one(Invoice(step + 2, total, draw.choice(["a", "open", "paid"])))
        collection.delete_one({"id": {"$gte": draw.randrange(step + 4)}})


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_drawn_report_has_the_same_result_after_any_history(
    app: zkv.App, pool: Pool, tmp_path: Path, seed: int
) -> None:
    draw, answered = Random(seed), 0
    pool._room = draw.choice([2, 32]) * COPY_BYTES_MIN
    invoices_of(app, a=["1.5", "2"], b=["0.125"])
    app.collection("rates", Invoice).insert_one(Invoice(0, Decimal(5)))
    assert run(["backup", str(tmp_path / "saved")]) == 0
    queries = [drawn_query(draw) for _ in range(4)]
    for step in range(30):
        change(app, draw, tmp_path / "saved", step)
        for _ in range(2):
            query, choices = draw.choice(queries)
            call = draw.choice(["a", "b", None]), query, [draw.choice(one) for one in choices]
            found = outcome(app, *call)
        assert found == outcome_without_history(app, *call), call
        answered += found.startswith("[")
    assert answered >= 10
