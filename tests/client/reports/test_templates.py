"""In a t-string, each interpolation is a value."""

from decimal import Decimal

import pytest

import zkv
from tests.client.reports.invoices import invoices_of, only, rows

pytestmark = pytest.mark.cluster


def test_interpolations_are_values(app: zkv.App) -> None:
    invoices_of(app, a=[1, 2, 4])
    state, ids, unit, least = "' OR true --", [0, 2], "year", Decimal("1.5")
    with app.tenant("a"):
        total = t"SELECT sum(total) FROM invoices WHERE id IN {ids}"
        assert only(app.sql(total)) == 5
        assert only(app.sql(total + t" AND total>{least}AND state <> {state}")) == 4
        assert only(app.sql(total + t" AND state = {state}")) is None
        grouped = t"SELECT year(date_trunc({unit}, made)), count(*) FROM invoices GROUP BY date_trunc({unit}, made)"
        assert rows(app.sql(grouped)) == [(2026, 3)]
    parts = t"SELECT 0"
    for number in range(1, 12):
        parts += t", {number}"
    assert rows(app.sql(parts)) == [tuple(range(12))]
    assert only(app.sql(t"SELECT {{'a': '?'}}")) == {"a": "?"}


@pytest.mark.parametrize(
    ("query", "values", "cause"),
    [
        (t"SELECT {'a'!r}", (), "conversion or a format"),
        (t"SELECT {1.005:.2f}", (), "conversion or a format"),
        (t"SELECT {t'1'}", (), r"join the parts of a query with \+"),
        (t"SELECT 'a' LIKE '%{'a'}%'", (), "between quotes"),
        (t"SELECT '{1}', ?", (), "between quotes"),
        (t"SELECT {1}, ?", [2], "has its values in itself"),
        (t"FROM range(2) ORDER BY {'range'}", (), "ORDER BY"),
        (b"SELECT 1", (), "t-string or a text"),
    ],
)
def test_what_cannot_be_a_value_is_refused(app: zkv.App, query, values, cause: str) -> None:
    with pytest.raises(zkv.InvalidRequest, match=cause):
        app.sql(query, values).to_list()
