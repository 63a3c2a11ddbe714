"""Writes the results of `bin/bench-peers` into docs/operate/performance.md and the README, and prints the table.

bin/bench-peers --json > build/peers.json
.venv/bin/python -m tools.comparison build/peers.json [MORE.json...]      # a later file replaces rows of earlier ones
"""

import re
import sys
from pathlib import Path

import msgspec

from zkv.lab.bench.peers.ratios import RowResult, markdown
from zkv.lab.bench.peers.rows import Build, Unit

_PAGE = Path(__file__).parents[1] / "docs/operate/performance.md"
README = Path(__file__).parents[1] / "README.md"
_TABLE = r"(?<=<!-- written by tools/comparison.py -->\n)(\|.*\n)+"
_HEADLINE = {
    "get": "one read",
    "put": "one durable write",
    "gets": "reads a second, 64 at a time",
    "puts": "writes a second, 64 at a time",
}


def with_headline(readme: str, results: list[RowResult]) -> str:
    """Return the README with the rounded results of the interpreted build."""
    rows = {result.row: result for result in results if result.build is Build.interpreted}
    if missing := [name for name in _HEADLINE if name not in rows]:
        sys.exit(f"the README needs the rows {missing} of the interpreted build; no file was changed")
    for name, label in _HEADLINE.items():
        cells = [_rounded(value, rows[name].unit) for value in (rows[name].figure, rows[name].other)]
        readme = _replaced(readme, rf"\| {label} \|[^|]*\|[^|]*\|", f"| {label} | {' | '.join(cells)} |")
    slower = (1 / rows["get"].ratio + 1 / rows["put"].ratio) / 2
    return _replaced(readme, r"about [\d.]+ times as long", f"about {slower:.1f} times as long")


def _rounded(value: float, unit: Unit) -> str:
    return f"{value / 1_000:.2f} ms" if unit is Unit.latency else f"{round(value, -3):,.0f}"


def _replaced(text: str, pattern: str, new: str) -> str:
    text, count = re.subn(pattern, lambda _: new, text)
    if count != 1:
        sys.exit(f"{count} places match {pattern}, and not one; no file was changed")
    return text


if __name__ == "__main__":
    runs = [msgspec.json.decode(Path(name).read_bytes(), type=list[RowResult]) for name in sys.argv[1:]]
    measured = [result for run in runs for result in run]
    table = markdown(measured, with_targets=False)
    page = _replaced(_PAGE.read_text(), _TABLE, table)
    README.write_text(with_headline(README.read_text(), measured))
    _PAGE.write_text(page)
    print(table, end="")
