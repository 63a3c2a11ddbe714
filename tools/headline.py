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
_STORES = ("zkv", "PostgreSQL", "MongoDB", "Redis")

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
    """Return the README with the manual's figures in its table and sentences."""
    above, below = _TABLE.split(readme)
    readme = above + _markdown(_speeds(manual)) + below
    for before, multiple in _multiples(manual).items():
        readme, count = re.subn(rf"(?<={before} ){_NUMBER}(?= times)", f"{multiple:.2g}", readme)
        if count != 1:
            raise LookupError(f"the README has {count} multiples after {before!r}, and not one")
    return readme


def _speeds(manual: Manual) -> dict[str, Row]:
    """Return the rows of the README's table, by their labels."""
    reads = _mixed_reads(manual)
    report = manual.row("ms for one report", "sums by month of all")
    return {
        "a helpdesk's mix: the mean read": _in_ms(reads),
        "the same without warm copies": _in_ms({"zkv": reads["zkv without copies"]}),
        "orders a second, 32 callers": manual.row("callers or worker slots", "orders", "32"),
        "TPC-C's mix: transactions a second": manual.row("mixed transactions a second", "8 processes"),
        "a report over 200,000 invoices": _in_ms(report),
        "its first run in a process": _in_ms({"zkv": report["zkv's first report"]}),
        "one read of a key": _single_request(manual, "one caller: get"),
        "one durable write": _single_request(manual, "one caller: put"),
    }


def _multiples(manual: Manual) -> dict[str, float]:
    """Return each multiple that a sentence of the README gives, by the words before it."""
    reads = _mixed_reads(manual)
    return {
        "a read takes zkv": _first(reads["zkv"]) / _first(reads["PostgreSQL"]),
        "callers serve about": _first(manual.row("12 over 3", "orders of 1,000 tenants")["12 over 3"]),
    }


def _mixed_reads(manual: Manual) -> Row:
    return manual.row("ms for one request", "all reads")


def _single_request(manual: Manual, load: str) -> Row:
    row = manual.row("interpreted", load)  # in microseconds
    cells = {"zkv": row["interpreted"], "Redis": row["other store"]}
    return {store: f"{_first(cell) / 1_000:.2f} ms" for store, cell in cells.items()}


def _in_ms(row: Row) -> Row:
    return {store: f"{row[store].partition(';')[0]} ms" for store in _STORES if row.get(store)}


def _first(cell: str) -> float:
    return float(re.findall(_NUMBER, cell)[0].replace(",", ""))


def _markdown(rows: dict[str, Row]) -> str:
    lines = [["with Python clients", *_STORES], ["---"] * (len(_STORES) + 1)]
    lines += [[label, *(row.get(store, "") for store in _STORES)] for label, row in rows.items()]
    return "".join(f"| {' | '.join(line)} |\n" for line in lines)


def current_readme() -> str:
    """Return the README as it should be, given the manual."""
    return with_figures(README.read_text(), Manual("\n".join((ROOT / page).read_text() for page in PAGES)))


if __name__ == "__main__":
    README.write_text(current_readme())
