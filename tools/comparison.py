"""Writes the results of `bin/bench-peers` into the table of docs/operate/performance.md, and prints it.

bin/bench-peers --json > build/peers.json
.venv/bin/python -m tools.comparison build/peers.json [MORE.json...]      # a later file replaces rows of earlier ones
"""

import re
import sys
from pathlib import Path

import msgspec

from zkv.lab.bench.peers.ratios import RowResult, markdown

_PAGE = Path(__file__).parents[1] / "docs/operate/performance.md"
_TABLE = re.compile(r"(?<=<!-- written by tools/comparison.py -->\n)(\|.*\n)*")

if __name__ == "__main__":
    runs = [msgspec.json.decode(Path(name).read_bytes(), type=list[RowResult]) for name in sys.argv[1:]]
    table = markdown([result for run in runs for result in run], with_targets=False)
    text, count = _TABLE.subn(lambda _: table, _PAGE.read_text())
    if count != 1:
        sys.exit(f"{_PAGE} does not have one place for the table")
    _PAGE.write_text(text)
    print(table, end="")
