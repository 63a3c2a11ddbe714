"""Copies the README's figures from the tables of the manual: `python -m tools.headline`.

Each figure stands once, beside its method, in performance.md or capacity.md. Run this after you change one there.
"""

import re
from pathlib import Path

ROOT = Path(__file__).parents[1]
README = ROOT / "README.md"
PAGES = ("docs/operate/performance.md", "docs/operate/capacity.md")
_TABLE = re.compile(r"(?<=<!-- written by tools/headline.py -->\n)(?:\|.*\n)+")
_NUMBER = r"\d[\d,]*(?:\.\d+)?"
_STORES = ("zkv", "Redis", "PostgreSQL", "MongoDB")

Row = dict[str, str]  # the cells by the headings of their columns


class Manual:
    """The rows of the tables in some Markdown text."""

    def __init__(self, text: str) -> None:
        self._rows: list[Row] = []
        for table in re.findall(r"(?:^\|.*\n)+", text, re.MULTILINE):
            head, _, *rows = [[cell.strip() for cell in line.split("|")[1:-1]] for line in table.splitlines()]
            self._rows += [dict(zip(head, row, strict=True)) for row in rows]

    def row(self, heading: str, *first_cells: str) -> Row:
        """Return the one row that begins with these cells, in a table that has a column `heading`."""
        rows = [row for row in self._rows if heading in row and (*row.values(),)[: len(first_cells)] == first_cells]
        if len(rows) != 1:
            raise LookupError(f"{len(rows)} rows begin with {first_cells} under {heading!r}, and not one")
        return rows[0]


def with_figures(readme: str, manual: Manual) -> str:
    """Return the README with the manual's figures in its tables and sentences."""
    tables = [_speeds(manual), _gains(manual)]
    first, *others = _TABLE.split(readme)
    readme = first + "".join(table + text for table, text in zip(tables, others, strict=True))
    for before, multiple in _multiples(manual).items():
        readme, count = re.subn(rf"(?<={before} ){_NUMBER}(?= times)", f"{multiple:.2g}", readme)
        if count != 1:
            raise LookupError(f"the README has {count} multiples after {before!r}, and not one")
    return readme


def _speeds(manual: Manual) -> str:
    def page(name: str) -> Row:
        return _in_ms(manual.row("ms for one page", name))

    def search(name: str) -> Row:
        return _in_ms(manual.row("ms for the best 20 of 50,000 documents", name))

    def report(name: str) -> tuple[Row, Row]:
        row = manual.row("ms for one report", name)
        return _in_ms(row), _in_ms({"zkv": row["zkv's first report"]})

    def work(*first_cells: str) -> Row:
        return manual.row("callers or worker slots", *first_cells)

    def request(name: str, form: str) -> Row:
        return {store: form.format(figure) for store, figure in _in_thousands(manual, name).items()}

    tenant, tenant_at_first = report("the same in a tenant of 50,000")
    all_tenants, all_at_first = report("sums by month of all")
    rows = {
        "a list of 50 invoices as models": page("a list of 50"),
        "a report: sums by month of 50,000 invoices": tenant,
        "its first run in a process": tenant_at_first,
        "the same report of 200,000 invoices in 1,002 tenants": all_tenants,
        "the first run of that": all_at_first,
        "sums by month of 5,000 invoices, by a pipeline in zkv": page("sums by month of 5,000"),
        "a search: the best 20 of 50,000 documents for a common word": search("a word that 20,000 of them have"),
        "the same for two common words": search("two such words"),
        "orders a second, one caller": work("orders: a document, a job and an invalidation in one transaction"),
        "orders a second, 32 callers": work("orders", "32"),
        "TPC-C's mix: transactions a second, 8 processes": _mix(manual),
        "empty tasks a second, 32 at a time": work("empty tasks", "32"),
        "one read": request("one caller: get", "{:.2f} ms"),
        "one durable write": request("one caller: put", "{:.2f} ms"),
        "reads a second, 64 at a time": request("64 outstanding: gets", "{:.0f},000"),
        "writes a second, 64 at a time": request("64 outstanding: puts", "{:.0f},000"),
    }
    return _markdown("with each store's Python client", {store: store for store in _STORES}, rows)


def _gains(manual: Manual) -> str:
    columns = {
        "3 nodes": "3 nodes",
        "12 nodes": "12 nodes",
        "gain with four times the callers": "12 over 3",
        "gain with the same callers": "12 over 3, same callers",
    }
    names = {
        "writes to many keys": "puts",
        "orders of an app without tenants": "orders without tenants",
        "orders of 1,000 tenants": "orders of 1,000 tenants",
        "TPC-C's mix with a tenant for each warehouse": "TPC-C's mix with tenants",
    }
    rows = {label: manual.row("12 over 3", name) for label, name in names.items()}
    return _markdown("operations a second", columns, rows)


def _multiples(manual: Manual) -> dict[str, float]:
    """Return each multiple that a sentence of the README gives, by the words before it."""
    listed, counted = (
        manual.row("ms for one page", n) for n in ("a list of 50", "a count without an index, of 20,000")
    )
    single = [_in_thousands(manual, f"one caller: {name}") for name in ("get", "put")]
    return {
        "returns a list": _ratio(listed, "zkv", "PostgreSQL"),
        "takes zkv about": sum(row["zkv"] / row["Redis"] for row in single) / len(single),
        "serves a report over all tenants": _ratio(manual.row("zkv", "sums by month of all"), "PostgreSQL", "zkv"),
        "callers serve about": _first(manual.row("12 over 3", "orders of 1,000 tenants")["12 over 3"]),
        "runs those about": _ratio(_mix(manual), "PostgreSQL", "zkv"),
        "without an index takes zkv": _ratio(counted, "zkv", "MongoDB"),
    }


def _mix(manual: Manual) -> Row:
    return manual.row("mixed transactions a second", "8 processes")


def _in_thousands(manual: Manual, load: str) -> dict[str, float]:
    row = manual.row("interpreted", load)
    return {"zkv": _first(row["interpreted"]) / 1_000, "Redis": _first(row["other store"]) / 1_000}


def _in_ms(row: Row) -> Row:
    return {store: f"{row[store].partition(';')[0]} ms" for store in _STORES if row.get(store)}


def _ratio(row: Row, store: str, over: str) -> float:
    return _first(row[store]) / _first(row[over])


def _first(cell: str) -> float:
    return float(re.findall(_NUMBER, cell)[0].replace(",", ""))


def _markdown(corner: str, columns: dict[str, str], rows: dict[str, Row]) -> str:
    """Return a table. `columns` maps each of its headings to that of the manual."""
    lines = [[corner, *columns], ["---"] * (len(columns) + 1)]
    lines += [[label, *(row.get(heading, "") for heading in columns.values())] for label, row in rows.items()]
    return "".join(f"| {' | '.join(line)} |\n" for line in lines)


def current_readme() -> str:
    """Return the README as it should be, given the manual."""
    return with_figures(README.read_text(), Manual("\n".join((ROOT / page).read_text() for page in PAGES)))


if __name__ == "__main__":
    README.write_text(current_readme())
