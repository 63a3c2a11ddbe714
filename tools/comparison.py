"""Writes the results of `bin/bench-peers` into docs/operate/performance.md and the README, and prints the table.

bin/bench-peers --json > build/peers.json
.venv/bin/python -m tools.comparison build/peers.json [MORE.json...]      # a later file replaces rows of earlier ones
"""

import re
import sys
from pathlib import Path

import msgspec

from tools import headline
from zkv.lab.bench.peers.ratios import RowResult, markdown

_PAGE = Path(__file__).parents[1] / "docs/operate/performance.md"
_TABLE = r"(?<=<!-- written by tools/comparison.py -->\n)(\|.*\n)+"

if __name__ == "__main__":
    runs = [msgspec.json.decode(Path(name).read_bytes(), type=list[RowResult]) for name in sys.argv[1:]]
    measured = [result for run in runs for result in run]
    table = markdown(measured, with_targets=False)
    page, count = re.subn(_TABLE, lambda _: table, _PAGE.read_text())
    assert count == 1, f"{_PAGE} has {count} marked tables"
    _PAGE.write_text(page)
    headline.README.write_text(headline.current_readme())
    print(table, end="")
