"""JSON is grouped as `$group` groups it, and its NaN is no greatest number, or the report is refused."""

from dataclasses import dataclass
from decimal import Decimal
from typing import Any

import pytest

import zkv
from tests.client.reports.invoices import only, rows

pytestmark = pytest.mark.cluster
GROUPINGS = (
    "SELECT meta['n'], count(*) FROM items GROUP BY ALL",
    "SELECT DISTINCT meta FROM items",
    "SELECT count(DISTINCT meta -> '$.n') FROM items",
    "SELECT count(*) OVER (PARTITION BY meta -> 'n') FROM items",
    "SELECT meta FROM items WHERE id = 0 INTERSECT SELECT meta FROM items WHERE id = 1",
    "SELECT a.id FROM items a JOIN items b ON a.meta['n'] IS NOT DISTINCT FROM b.meta['n']",
)
EQUATING = (
    *(f"{name}(meta['n'])" for name in ("mode", "histogram", "approx_count_distinct", "entropy", "hash")),
    *(f"{name}(list(meta['n']))" for name in ("list_distinct", "list_unique", "list_mode")),
    "approx_top_k(meta, 2)",
    "mode(meta) OVER ()",
    "list_transform([meta], lambda one: hash(one -> 'n'))",
)


@dataclass
class Item:
    id: int
    meta: dict[str, Any]


def stored(app: zkv.App, *metas: dict[str, Any]) -> "zkv.TypedCollection[Item]":
    items = app.collection("items", Item)
    items.insert_many([Item(id, {"name": "tea", "size": 1, **meta}) for id, meta in enumerate(metas)])
    return items


@pytest.mark.parametrize(
    "pair", [(1, 1.0), (1, Decimal(1)), (Decimal("1.5"), Decimal("1.50")), ("1", Decimal(1)), ([0.0], [-0.0])], ids=str
)
def test_json_of_unlike_forms_is_not_grouped(app: zkv.App, pair: tuple[Any, Any]) -> None:
    items = stored(app, *({"n": one} for one in pair))
    for query in GROUPINGS:
        with pytest.raises(zkv.InvalidRequest, match=r"`meta.n`.*->>"):
            rows(app.sql(query))
    assert only(app.sql("SELECT count(DISTINCT meta['name']) FROM items")) == 1
    items.delete_one({"id": 1})
    assert len(rows(app.sql(GROUPINGS[0]))) == 1


def test_function_finds_equal_json_only_among_like_forms(app: zkv.App) -> None:
    stored(app, {"n": 1}, {"n": 1.0})
    for call in EQUATING:
        with pytest.raises(zkv.InvalidRequest, match=r"`meta.n`.*->>"):
            rows(app.sql(f"SELECT {call} FROM items"))
    assert rows(app.sql("SELECT mode(meta['name']), list_unique(list(meta['size'])) FROM items")) == [("tea", 1)]
    assert [one["approx_unique"] for one in app.sql("SUMMARIZE items")] == [2, None]


def test_function_may_pass_on_any_json(app: zkv.App) -> None:
    stored(app, {"n": 1}, {"n": 1.0})
    query = """SELECT count(n), first(n), arg_max(n, id), list_count(list(n)), len(list(n)[1:] || [any_value(n)]),
        map_values(map(['a'], [last(n)])), {'a': first(n)}.a, list_filter(list(n), lambda one: one IS NULL),
        lag(first(n)) OVER (), json_group_array(n), typeof(first(n)), flatten([list(n)]), list_zip(list(n)),
        map_contains(map(['a'], [last(n)]), 'a') FROM (SELECT id, meta['n'] AS n FROM items)"""
    assert rows(app.sql(query))[0][:5] == (2, 1, 1, 2, 3)


def test_whole_documents_and_like_forms_are_grouped(app: zkv.App) -> None:
    stored(app, {"n": 1, "m": 1, "d": Decimal("1.50")}, {"n": 1.0, "m": 1.5, "d": Decimal("2.00")})
    app.collection("notes").insert_many([{"n": 1}, {"n": 1.0}])
    for query in (
        "SELECT DISTINCT * FROM items",
        "SELECT *, count(*) FROM items GROUP BY ALL",
        "FROM items UNION FROM items",
        "SELECT DISTINCT * FROM notes",
        "SELECT DISTINCT meta['m'], meta['d'] FROM items",
        "SELECT (SELECT count(*) FROM json_each(meta)) FROM items",
    ):
        assert len(rows(app.sql(query))) == 2
    assert only(app.sql("SELECT count(DISTINCT (meta ->> 'n')::DOUBLE) FROM items")) == 1
    for form in "meta[?]", "meta -> ?":
        query = f"SELECT count(DISTINCT {form}) FROM items"
        assert only(app.sql(query, ["m"])) == 2
        with pytest.raises(zkv.InvalidRequest, match="->>"):
            rows(app.sql(query, ["n"]))


def test_null_and_a_missing_field_are_not_two_groups(app: zkv.App) -> None:
    stored(app, {"n": None, "m": None}, {"m": 1})
    with pytest.raises(zkv.InvalidRequest, match="->>"):
        rows(app.sql(GROUPINGS[0]))
    assert len(rows(app.sql("SELECT DISTINCT meta ->> 'n' FROM items"))) == 1
    assert len(rows(app.sql("SELECT DISTINCT meta, meta['m'] FROM items"))) == 2


def test_nan_in_json_is_not_the_greatest_number(app: zkv.App) -> None:
    stored(app, {"n": float("nan")}, {"n": 200})
    for value in "(meta ->> 'n')::DOUBLE", "meta['n']::DOUBLE":
        with pytest.raises(zkv.InvalidRequest, match=r"NaN of `meta.n`"):
            rows(app.sql(f"FROM items WHERE {value} > 100"))
        assert only(app.sql(f"SELECT id FROM items WHERE {value} > 100 AND NOT isnan({value})")) == 1
    assert len(rows(app.sql("FROM items WHERE (meta ->> 'size')::DOUBLE > 0 ORDER BY meta ->> 'n'"))) == 2
    with pytest.raises(zkv.InvalidRequest, match=r"isnan\(meta.n::DOUBLE\)"):
        rows(app.sql("SELECT max((meta ->> 'n')::DOUBLE) FROM items"))
    assert only(app.sql("SELECT max((meta ->> 'n')::DOUBLE) FROM items WHERE NOT isnan(meta.n::DOUBLE)")) == 200


def test_summary_has_no_bounds_of_json(app: zkv.App) -> None:
    stored(app, {"n": 9}, {"n": 10})
    inner = "SUMMARIZE SELECT id, meta['n'] FROM items WHERE id < ?"
    for query, values in ("SUMMARIZE items", []), (inner, [5]), (f"FROM ({inner})", [5]):
        found = app.sql(query, values).to_list()
        assert [(one["min"], one["max"], one["count"]) for one in found] == [("0", "1", 2), (None, None, 2)]
