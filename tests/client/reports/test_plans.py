from datetime import UTC, datetime

import duckdb
import pytest

from zkv.client.reports.plans import needs_of
from zkv.errors import InvalidRequest

NOW = datetime(2027, 1, 5, tzinfo=UTC)
ALL = {"state", "total", "made", "lines"}


@pytest.fixture(scope="module")
def empty():
    config = {"threads": 1, "enable_external_access": False, "lock_configuration": True}
    with duckdb.connect(config=config) as connection:
        connection.execute(
            "CREATE TABLE invoices (state TEXT, total DECIMAL(38, 2), made TIMESTAMPTZ, lines STRUCT(count INT)[])"
        )
        connection.execute("CREATE TABLE accounts (state TEXT, plan TEXT)")
        yield connection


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
        ("SELECT totals FROM invoices", "totals"),
        ("SELECT ?", r"parameters \$1, but values were given for no parameters"),
    ],
)
def test_anything_but_a_read_of_the_tables_is_refused(empty, query, cause):
    with pytest.raises(InvalidRequest, match=cause):
        needs_of(empty, query)
