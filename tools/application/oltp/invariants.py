"""What must hold in the tables after any serial order of the transactions."""

import sys
from collections import Counter
from collections.abc import Iterable, Iterator

from tools.application.oltp.data import ITEMS, Data, RolledBack, Row, Tables

Outcomes = Counter[tuple[str, str]]  # the number of transactions by name and outcome
Checks = Iterator[tuple[str, bool]]


def outcome_of(error: Exception) -> str:
    """Return the outcome of an operation that has raised this error, and print an unwanted one."""
    if isinstance(error, RolledBack):
        return "rolled back"
    print(f"{error!r:.300}", file=sys.stderr)
    return "failed" if getattr(error, "effect", "") == "none" or getattr(error, "sqlstate", "") else "unknown"


def invariants(data: Data, tables: Tables, outcomes: Outcomes) -> Checks:
    """Yield the name of each invariant of these tables, and whether it holds."""

    def took_effect_once(name: str, effects: int) -> tuple[str, bool]:
        return f"each {name} took effect once", 0 <= effects - outcomes[name, "done"] <= outcomes[name, "unknown"]

    if "ledger" in tables:
        yield took_effect_once("tpcb", len(tables["ledger"]) - 1)
        for name in ("account", "teller", "branch"):
            yield f"{name} balances", _sums(tables[name], "balance") == _sums(tables["ledger"], "delta", name)
    if "orders" in tables:
        yield took_effect_once("payment", len(tables["history"]) - 1)
        yield took_effect_once("new_order", len(tables["orders"]) - len(tables["customer"]))
        yield from _of_districts(tables)
        yield from _of_lines(data, tables)


def _of_districts(tables: Tables) -> Checks:
    districts = [row | {"warehouse": row["_id"] // 10} for row in tables["district"]]
    yield "warehouse sums", _sums(tables["warehouse"], "ytd") == _sums(districts, "ytd", "warehouse")
    yield "district sums", _sums(districts, "ytd") == _sums(tables["history"], "amount", "district")
    ends, waiting = _sums(districts, "next"), Counter(row["district"] for row in tables["new_order"])
    placed = [(district, number) for district in sorted(ends) for number in range(ends[district])]
    newest = [(district, number) for district, number in placed if number >= ends[district] - waiting[district]]
    yield "order numbers", _keys(tables["orders"]) == placed
    yield "oldest first", _keys(tables["new_order"]) == newest
    yield "undelivered orders", _keys(row for row in tables["orders"] if not row["carrier"]) == newest


def _of_lines(data: Data, tables: Tables) -> Checks:
    lines = [order | line for order in tables["orders"] for line in order["lines"]]
    yield "delivered lines", all(line["done"] == bool(line["carrier"]) for line in lines)
    owed = _sums([line for line in lines if line["done"]], "amount", "customer")
    owed.subtract(_sums(tables["history"], "amount", "customer"))
    yield "customer balances", _sums(tables["customer"], "balance") == owed
    stocks = [row | {"item": row["_id"] % ITEMS} for row in tables["stock"]]
    yield "sold stock", _sums(stocks, "ytd", "item") == _sums(lines, "quantity", "item")
    first = _sums(data.shop()["stock"], "quantity")
    yield "stock quantities", all((row["quantity"] + row["ytd"] - first[row["_id"]]) % 91 == 0 for row in stocks)


def _sums(rows: list[Row], field: str, by: str = "_id") -> Counter[int]:
    sums: Counter[int] = Counter()
    for row in rows:
        sums[row[by]] += row[field]
    return sums


def _keys(orders: Iterable[Row]) -> list[tuple[int, int]]:
    return sorted((order["district"], order["number"]) for order in orders)
