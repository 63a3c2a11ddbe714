"""Each field has its own scale, and a report gives exact decimals or says which document prevents that."""

import operator
import random
import re
from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import timedelta
from decimal import ROUND_HALF_UP, Decimal, localcontext
from itertools import compress
from typing import Any

import pytest

import zkv
from tests.client.reports.invoices import MADE, invoices_of, only, rows

pytestmark = pytest.mark.cluster
THIRD = Decimal(10) / 3


@dataclass
class Item:
    price: Decimal
    rate: Decimal


@dataclass
class Line:
    id: int
    price: Decimal
    rate: Decimal = Decimal("0.19")
    fee: Decimal = Decimal("0.125")
    items: list[Item] = field(default_factory=list)


def lines_of(app: zkv.App) -> "zkv.TypedCollection[Line]":
    lines = app.collection("lines", Line, per_tenant=True)
    for id, (tenant, price) in enumerate({"a": Decimal("19.99"), "b": THIRD}.items()):
        with app.tenant(tenant):
            lines.insert_one(Line(id, price, items=[Item(price, Decimal("0.19"))]))
    return lines


def test_long_decimal_affects_only_what_uses_it(app: zkv.App) -> None:
    lines_of(app)
    for source in ("lines", "(SELECT item.* FROM lines, unnest(items) AS items(item))"):
        report = app.sql(f"SELECT round(sum(price * rate), 2), sum(rate * rate) FROM {source}", all_tenants=True)
        assert list(map(str, *rows(report))) == ["4.43", "0.0722"]


def test_columns_get_more_places_where_duckdb_would_round_one(app: zkv.App) -> None:
    lines_of(app)
    query = "SELECT sum(rate), sum(price * rate) > 0 FROM lines UNION ALL SELECT sum(fee), true FROM lines ORDER BY 1"
    assert rows(app.sql(query, all_tenants=True)) == [(Decimal("0.25"), True), (Decimal("0.38"), True)]
    assert only(app.sql("SELECT min(coalesce(price, rate)) FROM lines", all_tenants=True)) == THIRD


@pytest.mark.parametrize(
    "value", ["price * price", "price * 123456789012", "price + 123456789012", "price % (id + 1)", "price > 1e0"]
)
def test_result_with_too_many_digits_names_a_document_until_it_is_corrected(app: zkv.App, value: str) -> None:
    lines, report = lines_of(app), app.sql(f"SELECT {value} FROM lines", all_tenants=True)
    with pytest.raises(zkv.InvalidRequest, match="`price` has 27 places in the document 1 of lines of the tenant b"):
        rows(report)
    with app.tenant("b"):
        lines.update_one({"id": 1}, {"$set": {"price": Decimal("3.33")}})
    assert len(rows(report)) == 2


def test_check_is_repeated_for_a_value_with_more_digits(app: zkv.App) -> None:
    lines_of(app)
    query = "SELECT min(price % ?) FROM lines"
    for small, large in ((5, 10**12), (Decimal(5), Decimal(10**12))):
        assert only(app.sql(query, [small], all_tenants=True)) == THIRD
        with pytest.raises(zkv.InvalidRequest, match="would round"):
            rows(app.sql(query, [large], all_tenants=True))


@pytest.mark.parametrize("totals", [[], ["7"], ["7.5"], ["7.25"]])
def test_number_in_the_query_may_have_more_places_than_the_column(app: zkv.App, totals: list[str]) -> None:
    invoices_of(app, **({"a": totals} if totals else {}))
    query = "SELECT coalesce(sum(total), 0.00), greatest(sum(total), 9.995) FROM invoices"
    with app.tenant("a"):
        assert rows(app.sql(query)) == [(sum(map(Decimal, totals)), Decimal("9.995"))]
        assert only(app.sql("SELECT count(*) FROM invoices WHERE total > '6.999'")) == len(totals)


@pytest.mark.parametrize(
    ("value", "given", "wanted"),
    [
        ("(total * 0.921345)::NUMERIC", [], "92.5951725"),
        ("round((total / 100.006)::NUMERIC, 2)", [], "1.00"),
        ("round((total / 100)::NUMERIC, 2)", [], "1.01"),
        ("round(CAST(avg(total + 1234467) OVER () - 0.495 AS DECIMAL), 2)", [], "1234567.01"),
        ("quantile_disc(total, 0.5::NUMERIC) * ?::NUMERIC", [0.921345], "92.5951725"),
        ("coalesce((id + 7)::NUMERIC, 0.5)", [], "7"),
        *(("?::NUMERIC", [one], "0.921345") for one in (0.921345, "0.921345", Decimal("0.921345"))),
        ("('[0.921345]'::JSON ->> 0)::NUMERIC * ('[\"2\"]'::JSON -> 0)::NUMERIC", [], "1.84269"),
        ("coalesce(TRY_CAST(state AS NUMERIC), ?::NUMERIC, 1e-5::NUMERIC::NUMERIC)", [None], "0.00001"),
        ("(1.5e-11 * (id + 1))::NUMERIC + (id * 1e0)::NUMERIC", [], "0.000000000015"),
        ("round((id + 0.1e0 + 0.2e0 - 0.3e0)::NUMERIC, 2)", [], "0"),
        ("((id + 1) / 3000)::NUMERIC", [], "0.000333333333"),
    ],
)
def test_cast_without_digits_keeps_the_places(app: zkv.App, value: str, given: list[Any], wanted: str) -> None:
    invoices_of(app, a=["100.50"])
    assert only(app.sql(f"SELECT {value} FROM invoices", given, all_tenants=True)) == Decimal(wanted)


def test_cast_without_digits_keeps_names_and_groups(app: zkv.App) -> None:
    invoices_of(app, a=["0.0625"])
    query = "SELECT total::TEXT::NUMERIC, sum(id::NUMERIC) FROM invoices i GROUP BY i.total::TEXT::NUMERIC"
    [found] = app.sql(query, all_tenants=True)
    assert found == {"CAST(CAST(total AS TEXT) AS DECIMAL)": Decimal("0.0625"), "sum(CAST(id AS DECIMAL))": 0}


@pytest.mark.parametrize(
    "value",
    [
        *("(total || '00000001')::NUMERIC", "TRY_CAST(total || 'e-9' AS NUMERIC)", "[total / 3]::NUMERIC[]"),
        *("1e-15::NUMERIC", "TRY_CAST(total / -3e9 AS NUMERIC)", "round((total * 1e-15)::NUMERIC, 20)"),
        *("TRY((total || '00000001')::NUMERIC)", "TRY((total * 1e-15)::FLOAT::NUMERIC)"),
    ],
)
def test_cast_without_digits_is_refused_where_it_would_round(app: zkv.App, value: str) -> None:
    invoices_of(app, a=["100.25"])
    with pytest.raises(zkv.InvalidRequest, match="without digits keeps"):
        rows(app.sql(f"SELECT {value} FROM invoices", all_tenants=True))


def test_float_that_is_cast_and_rounded_can_be_a_group(app: zkv.App) -> None:
    invoices_of(app, a=["0.5"])
    query = "SELECT round(total::DOUBLE::NUMERIC, 2) FROM invoices GROUP BY total::DOUBLE::NUMERIC"
    assert only(app.sql(query, all_tenants=True)) == Decimal("0.5")


def test_sums_with_unlike_places_fit_each_other(app: zkv.App) -> None:
    invoices_of(app, a=["100.25"])
    query = """
        SELECT CASE WHEN sum(total) > 9 THEN sum(total) * 0.95 ELSE sum(i.total) END,
            least(sum(total), sum(total * 0.19)), coalesce(sum(total * 0.19), sum(total), sum(id) * 0.01)
        FROM invoices i UNION ALL SELECT sum(total) OVER (), 0, 0 FROM invoices ORDER BY 1
    """
    tax = Decimal("19.0475")
    assert rows(app.sql(query, all_tenants=True)) == [(Decimal("95.2375"), tax, tax), (Decimal("100.25"), 0, 0)]
    query = "SELECT least((total * id){}, total * 0.19) FROM invoices"
    with pytest.raises(zkv.InvalidRequest, match=r"DECIMAL\(38, 4\)") as refused:
        rows(app.sql(query.format(""), all_tenants=True))
    assert "document" not in str(refused.value)
    assert only(app.sql(query.format("::DECIMAL(38, 4)"), all_tenants=True)) == 0


def test_query_may_round_by_a_cast(app: zkv.App) -> None:
    invoices_of(app, a=["100.25"])
    with app.tenant("a"):
        report = app.sql("SELECT ?, sum(total)::DECIMAL(38, 1), CAST(max(total) AS NUMERIC(20)) FROM invoices", ["é"])
        assert rows(report) == [("é", Decimal("100.3"), 100)]


def test_median_of_decimals_is_a_float(app: zkv.App) -> None:
    invoices_of(app, a=["1.00", "1.25"])
    query = """
        SELECT median(total), median(made) + ? AS made, quantile_cont(total, [0.5]) AS many, mad(total) AS spread,
            percentile_cont(0.25) WITHIN GROUP (ORDER BY total) AS low, max(running) AS running
        FROM (SELECT *, median(total) OVER () AS running FROM invoices) WHERE state = ? ORDER BY median(total)
    """
    with app.tenant("a"):
        [found] = app.sql(query, [timedelta(0), "open"])
    wanted = {"median(total)": 1.125, "made": MADE, "many": [1.125], "spread": 0.125, "low": 1.0625, "running": 1.125}
    assert repr(found) == repr(wanted)


def test_rounding_of_a_quotient_by_a_power_of_ten_is_refused(app: zkv.App) -> None:
    invoices_of(app, a=["100.50"])

    def fee(formula: str, *values: object) -> Any:
        return only(app.sql(f"SELECT {formula} FROM (SELECT *, total / 100 AS share FROM invoices)", values))

    with app.tenant("a"):
        assert fee("round(total * 0.01, 2)") == Decimal("1.01")
        assert fee("(total / 100)::DECIMAL(9, 4)") == Decimal("1.005")
        assert (fee("round(total / ?, 2)", 3), fee("round(id / 100, 2)"), fee("share")) == (33.5, 0, 1.005)
        assert fee("round(total * (?::NUMERIC * 0.01), 2)", 1.0) == Decimal("1.01")
        assert fee("round((total * ((id + 1) / 100.0))::NUMERIC, 2)") == Decimal("1.01")
        assert (fee("round((id + 150) / 100)"), fee("round((id + 1) / 100.0 * 3 + id / 10, 2)")) == (2, 0.03)
        for refused in [
            ("round(total * ((id + 1) / 100.0), 2)",),
            ("round((id + 10050) / 10000.0, 2)",),
            ("round(total * ?, 2)", 0.01),
            ("round(total / ?, 2)", 100),
            ("round(total / 100.0 * 1, 2)",),
            ("round(sum(total) / 1e2, 2)",),
            ("round(sum(share), 2)",),
            ("round(sum(id)::NUMERIC / 100, 2)",),
            ("(total / 100)::DECIMAL(9, 2)",),
        ]:
            with pytest.raises(zkv.InvalidRequest, match=r"\* 0\.01"):
                fee(*refused)


Row = dict[str, Decimal]
Drawn = tuple[str, Callable[[Row], Decimal]]
_SCALES = {"a": 0, "b": 2, "c": 3, "d": 9, "e": 17, "f": 27}
_FORMS: dict[str, Callable[[Decimal, Decimal], Decimal]] = {
    "({} + {})": operator.add,
    "({} - {})": operator.sub,
    "({} * {})": operator.mul,
    "({0} % (abs({1}) + 1))": lambda x, y: x % (abs(y) + 1),
    "coalesce({}, {})": lambda x, _: x,
    "coalesce(nullif({0}, {0}), {1})": lambda _, y: y,
    "greatest({}, {})": max,
    "[{}, {}][2]": lambda _, y: y,
    "(CASE WHEN {0} < {1} THEN {0} ELSE {1} END)": min,
    "({0} IN ({1}, 0))::INT": lambda x, y: Decimal(x in (y, 0)),
    "(round({}, 2) + {})": lambda x, y: x.quantize(Decimal("0.01"), ROUND_HALF_UP) + y,
}


@dataclass
class Numbers:
    id: int
    a: Decimal
    b: Decimal
    c: Decimal
    d: Decimal
    e: Decimal
    f: Decimal


def _number(rng: random.Random, scale: int) -> Decimal:
    bound = 10 ** (scale + rng.choice([0, 1, 4]))
    return Decimal(f"{rng.randrange(-bound, bound)}E-{scale}")


def _expression(rng: random.Random, depth: int, values: dict[str, Decimal]) -> Drawn:
    if depth:
        form = rng.choice(list(_FORMS))
        (left, x), (right, y) = (_expression(rng, rng.randrange(depth), values) for _ in range(2))
        return form.format(left, right), lambda row: _FORMS[form](x(row), y(row))
    if rng.random() < 0.7:
        name = rng.choice([*_SCALES, "id"])
        return name, lambda row: Decimal(row[name])
    number = _number(rng, rng.choice(list(_SCALES.values())))
    if rng.random() < 0.5:
        return f"({number:f})", lambda _: number
    values[name := f"v{len(values)}"] = number
    return f"${name}", lambda _: number


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(2))
def test_drawn_expressions_equal_those_of_python_or_are_refused(app: zkv.App, seed: int) -> None:
    rng, answered, count, source = random.Random(seed), 0, 150, "FROM numbers"
    stored = [{name: _number(rng, scale) for name, scale in _SCALES.items()} | {"id": id} for id in range(5)]
    app.collection("numbers", Numbers).insert_many([Numbers(**one) for one in stored])
    for _ in range(count):
        values: dict[str, Decimal] = {}
        (left, x), (right, y) = (_expression(rng, rng.randrange(3), values) for _ in range(2))
        with localcontext(prec=200):
            xs, ys = list(map(x, stored)), list(map(y, stored))
            query, wanted = rng.choice([
                (f"SELECT {left} AS x {source} UNION ALL SELECT {right} {source}", xs + ys),
                (f"SELECT sum({left}) AS x {source} UNION ALL SELECT max({right}) {source}", [sum(xs), max(ys)]),
                (f"SELECT lag({left}, 9, {right}) OVER () AS x {source}", ys),
                (f"SELECT sum({left}) - sum({right}) AS x {source}", [sum(xs) - sum(ys)]),
                (f"SELECT {left} AS x {source} WHERE x <= {right}", list(compress(xs, map(operator.le, xs, ys)))),
            ])  # fmt: skip
        try:
            found = sorted(one["x"] for one in app.sql(query, values))
        except zkv.InvalidRequest as error:
            found = str(error)
        if isinstance(found, str):
            assert re.search("would round a decimal|more than 38 digits|Needed scale", found), query
        else:
            assert found == sorted(wanted), (query, values)
            answered += 1
    assert answered > count / 2
