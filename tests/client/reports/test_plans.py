from datetime import UTC, datetime

import pytest

from zkv.client.reports.deadlines import Deadline
from zkv.client.reports.planners import Planner
from zkv.client.reports.plans import reads_of
from zkv.errors import InvalidRequest

NOW = datetime(2027, 1, 5, tzinfo=UTC)
ALL = {"state", "total", "made", "lines"}
TABLES = {
    "invoices": "state TEXT, total DECIMAL(38, 2), made TIMESTAMPTZ, lines STRUCT(count INT)[]",
    "accounts": "state TEXT, plan TEXT",
}


@pytest.fixture(scope="module")
def planner():
    yield (own := Planner(32 * 1024 * 1024))
    own.instance.close()


@pytest.fixture
def empty(planner):
    with planner.having(TABLES, Deadline(60)) as binder:
        yield binder


def needs_of(binder, query, values=()):
    return reads_of(binder, query, values).columns


@pytest.mark.parametrize(
    ("query", "values", "columns"),
    [
        ("SELECT count(*) FROM invoices;", [], set()),
        ("SELECT sum(TOTAL) FROM Invoices WHERE state = ? -- ?", ["open"], {"total", "state"}),
        ("SELECT 'é?', ?, date_trunc(?, made) FROM invoices LIMIT ?", [None, "month", 3], {"made"}),
        ("SELECT 1 FROM invoices WHERE made > ? - INTERVAL (?) DAY AND made < ?", [NOW, 3, "2028-01-01"], {"made"}),
        ("SELECT 1 FROM invoices WHERE state IN ? OR state = ANY(?)", [["a"], ["b"]], {"state"}),
        ("SELECT total FROM invoices WHERE total BETWEEN $Low AND $low+$span", {"low": 1, "span": 2}, {"total"}),
        ("SELECT CASE ? WHEN 1 THEN total WHEN 2 THEN 0 END, ?::TEXT FROM invoices", [1, 2], {"total"}),
        ("SELECT line.count FROM invoices, unnest(lines) AS l(line)", [], {"lines"}),
        ("SELECT rank() OVER (ORDER BY total) FROM invoices QUALIFY true", [], {"total"}),
        ("SELECT max(COLUMNS(?)) FROM invoices", ["total"], ALL),
        ("SELECT invoices FROM invoices", [], ALL),
    ],
)
def test_query_needs_the_columns_that_it_reads(empty, query, values, columns):
    assert needs_of(empty, query, values) == {"invoices": columns}


def test_needs_cover_joins_and_subqueries(empty):
    query = "SELECT plan FROM invoices JOIN accounts USING (state) WHERE EXISTS (SELECT made FROM invoices)"
    assert needs_of(empty, query) == {"invoices": {"state", "made"}, "accounts": {"state", "plan"}}


@pytest.mark.parametrize(
    ("query", "tables"),
    [
        ("SELECT ? * (SELECT sum(total) FROM main.Invoices)", {"invoices"}),
        ("WITH invoices AS (FROM accounts) SELECT ? || (SELECT min(plan) FROM invoices)", {"accounts"}),
        (
            "SELECT ? * (WITH invoices AS (FROM invoices), unused AS (FROM accounts) SELECT 1 FROM invoices)",
            {"invoices"},
        ),
        ("WITH RECURSIVE accounts(n) AS (SELECT 1 UNION FROM accounts) SELECT ? * n FROM accounts", set()),
    ],
)
@pytest.mark.parametrize("value", [None, 1])
def test_tables_follow_from_the_text(empty, query, tables, value):
    assert needs_of(empty, query, [value]).keys() == tables


@pytest.mark.parametrize(
    ("query", "values", "is_general"),
    [
        ("SELECT nullif(?, 0) * total FROM invoices", [1], True),
        ("SELECT nullif(?, 0) * total FROM invoices", [0], False),
        ("SELECT ?[2] * (SELECT sum(total * ?) FROM invoices)", [[1], None], False),
        ("FROM invoices WHERE state LIKE ? OR state LIKE ? || '%' OR made > ?", [None, "o", "2027-01-01"], True),
    ],
)
def test_plan_is_general_unless_the_binder_has_computed_a_null_from_a_value(empty, query, values, is_general):
    needs_of(empty, query, values)
    assert empty.is_general == is_general


@pytest.mark.parametrize(
    ("query", "cause"),
    [
        ("", "0 statements"),
        ("SELECT 1; SELECT 2", "2 statements"),
        ("DELETE FROM invoices", "one SELECT"),
        ("SET threads = 8", "one SELECT"),
        ("ATTACH ':memory:' AS other", "one SELECT"),
        ("PIVOT invoices ON state", "values with IN"),
        ("WITH x AS (DELETE FROM invoices RETURNING *) FROM x", "one SELECT"),
        ("WITH x AS (INSERT INTO accounts VALUES ('a', 'b') RETURNING *) FROM x", "operator INSERT"),
        ("WITH x AS (COPY invoices TO 'stolen.csv') SELECT 1", "one SELECT"),
        ("FROM read_text('notes.txt')", "table function read_text"),
        ("FROM 'notes.csv'", "refused"),
        ("FROM query('SELECT 1')", "table function query"),
        ("SELECT (FROM system.main.QUERY_TABLE('accounts'))", "table function query_table"),
        ("FROM information_schema.tables", "table function duckdb_"),
        ("FROM empty", "empty does not exist"),
        ("SELECT sleep_ms(9)", "sleep_ms"),
        ("SELECT printf('%-*d', 9, 1)", "width.*lpad"),
        ("SELECT format('{:>{}}', 1, 9)", "width.*lpad"),
        ("SELECT totals FROM invoices", "totals"),
        ("SELECT ?", r"parameters \$1, but values were given for no parameters"),
    ],
)
def test_anything_but_a_read_of_the_tables_is_refused(empty, query, cause):
    with pytest.raises(InvalidRequest, match=cause):
        needs_of(empty, query)
