"""A report compares a value as `find` does, or refuses the query."""

from dataclasses import dataclass, field
from datetime import UTC, date, datetime
from decimal import Decimal
from typing import Any
from uuid import UUID

import pytest

import zkv
from tests.client.reports.invoices import only, rows

pytestmark = pytest.mark.cluster


@dataclass
class Order:
    id: int
    meta: dict[str, Any]
    code: str = "007"
    paid: bool = True
    weight: float = 1.0
    total: Decimal = Decimal("0.10")
    tags: list[str] = field(default_factory=lambda: ["1"])


@dataclass
class Visit:
    made: datetime


@pytest.fixture
def orders(app: zkv.App) -> "zkv.TypedCollection[Order]":
    orders = app.collection("orders", Order)
    orders.insert_many([Order(1, {"zip": "10115", "boxes": 10}), Order(2, {"zip": "20095", "boxes": 9}, weight=200)])
    return orders


def count(app: zkv.App, condition: str, *values: object) -> int:
    return only(app.sql(f"SELECT count(*) FROM orders WHERE {condition}", values))


@pytest.mark.usefixtures("orders")
def test_json_is_neither_compared_nor_ordered_in_its_stored_form(app: zkv.App) -> None:
    for query in [
        "FROM orders WHERE meta['zip'] = '10115'",
        "FROM orders WHERE meta['boxes'] > 9",
        "FROM orders WHERE meta['zip'] IN ('10115', '1')",
        "FROM orders WHERE meta['zip'] LIKE '1%'",
        "FROM orders AS one JOIN orders AS other ON one.meta['zip'] = other.code",
        "FROM orders ORDER BY meta['boxes']",
        "SELECT max(meta['boxes']) FROM orders",
        "SELECT arg_max(id, meta['boxes']) FROM orders",
        "SELECT rank() OVER (ORDER BY meta['boxes']) FROM orders",
        "SELECT list_max(list(meta['boxes'])) FROM orders",
        "SELECT list_grade_up(list(meta['boxes'])) FROM orders",
        "SELECT create_sort_key(meta['boxes'], 'ASC NULLS LAST') FROM orders",
        "SELECT list_intersect([meta['boxes']], ['9.0'::JSON]) FROM orders",
    ]:
        with pytest.raises(zkv.InvalidRequest, match="->>"):
            rows(app.sql(query))
    assert count(app, "meta ->> 'zip' = ? AND (meta ->> 'boxes')::BIGINT > 9", "10115") == 1
    assert count(app, "list_sort(tags) = ?", ["1"]) == 2
    assert count(app, "meta['zip'] IS NOT NULL AND json_exists(meta, 'zip')") == 2
    assert count(app, "EXISTS (FROM json_each(meta) WHERE (value ->> '$') = '9')") == 1
    assert only(app.sql("SELECT arg_max(meta['boxes'], id) FROM orders")) == 9
    assert len(rows(app.sql("SELECT meta['zip'], count(*) FROM orders GROUP BY 1"))) == 2
    assert len(rows(app.sql("SUMMARIZE orders"))) == 7


@pytest.mark.usefixtures("orders")
def test_no_column_is_converted_to_fit_a_value(app: zkv.App) -> None:
    assert count(app, "code = ?", "007") == count(app, "code::INT = ?", 7) == count(app, "left(code, 1) = 0") == 2
    assert count(app, "total = ? AND id < ? AND code IS DISTINCT FROM ?", 0.1, 1.5, None) == 1
    for refused in [
        ("code = ?", 7),
        ("code IN (7, 8)",),
        ("? = code", UUID(int=7)),
        ("code != ?", date(2026, 1, 1)),
        ("code = (SELECT ?)", 7),
        ("tags[1] = ?", True),
        ("(meta ->> 'boxes') = 10",),
        ("paid = ?", 1),
        ("id = ?", True),
        ("id < ?", 2.0**53),
        ("EXISTS (WITH own AS (SELECT code AS other FROM orders) FROM own WHERE other = 7)",),
    ]:
        with pytest.raises(zkv.InvalidRequest, match=r"give (a|the) value"):
            count(app, *refused)


def test_nan_is_not_taken_for_the_greatest_number(app: zkv.App, orders: "zkv.TypedCollection[Order]") -> None:
    orders.insert_one(Order(3, {}, weight=float("nan")))
    for query in (
        "FROM orders WHERE weight > 100",
        "FROM orders ORDER BY weight",
        "SELECT 1 < sum(weight) FROM orders",
    ):
        with pytest.raises(zkv.InvalidRequest, match=r"`weight` has a NaN in the document 3 of orders.*NOT isnan"):
            rows(app.sql(query))
    for condition in ("weight > 100 AND NOT isnan(weight)", "weight < 100", "weight BETWEEN 100 AND 300", "id > 2"):
        assert count(app, condition) == 1
    orders.delete_one({"id": 3})
    assert count(app, "weight > 100") == 1


@pytest.mark.usefixtures("orders")
def test_each_number_of_places_has_its_own_check(app: zkv.App) -> None:
    query = "SELECT coalesce(round(sum(total * 0.125), ?), sum(id * 0.01)::DECIMAL(38, 2)) FROM orders"
    assert only(app.sql(query, [2])) == Decimal("0.03")
    with pytest.raises(zkv.InvalidRequest, match="would round a decimal"):
        rows(app.sql(query, [3]))


@pytest.mark.usefixtures("orders")
@pytest.mark.parametrize(
    ("refused", "value", "advice", "mended"),
    [
        ("id IN ?", ["1"], "values of the column's type", "id IN ?::BIGINT[]"),
        ("id = ANY(?)", ["1"], "values of the column's type", "id = ANY(?::BIGINT[])"),
        ("id IN (?)", [1], "without parentheses", "id IN ?"),
        ("meta ->> 'zip' IN (?)", ["10115"], "without parentheses", "meta ->> 'zip' IN ?"),
        ("meta ->> 'boxes' = ?", 9, "`->>` gives a text", "(meta ->> 'boxes')::BIGINT = ?"),
    ],
)
def test_refusal_says_what_to_write(app: zkv.App, refused: str, value: object, advice: str, mended: str) -> None:
    with pytest.raises(zkv.InvalidRequest, match=advice):
        count(app, refused, value)
    assert count(app, mended, value) == 1


def test_time_in_a_union_or_variant_keeps_its_zone(app: zkv.App) -> None:
    made = datetime(2026, 3, 1, tzinfo=UTC)
    app.collection("visits", Visit).insert_one(Visit(made))
    for form in "{}::VARIANT", "union_value(at_time := {})", "([{}]::VARIANT[])[1]":
        with pytest.raises(zkv.InvalidRequest, match="TIMESTAMPTZ"):
            rows(app.sql(f"SELECT {form.format('made')} FROM visits"))
        assert only(app.sql(f"SELECT {form.format('made::TIMESTAMPTZ')} FROM visits")) == made
    local = "SELECT (made::TIMESTAMPTZ AT TIME ZONE 'Europe/Berlin')::VARIANT FROM visits"
    assert only(app.sql(local)) == made.replace(hour=1, tzinfo=None)
    assert only(app.sql("SELECT {'n': 1::VARIANT, 'made': made} FROM visits")) == {"n": 1, "made": made}
