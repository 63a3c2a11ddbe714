"""Writes the results of `bin/bench-peers` into the table of docs/operate/performance.md.

bin/bench-peers --turns 5 --json > build/peers.json
.venv/bin/python -m tools.comparison build/peers.json
"""

import re
import sys
from pathlib import Path

import msgspec

from zkv.bench.peers.result import PeerResult
from zkv.cli.bench_peers import comparison

_PAGE = Path(__file__).parents[1] / "docs/operate/performance.md"
_TABLE = re.compile(r"(?<=<!-- written by tools/comparison.py -->\n)(\|.*\n)*")


def markdown(results: list[PeerResult]) -> str:
    """The table of the results."""
    columns, rows = comparison(results)
    texts = [[f"{cell:,}" if isinstance(cell, int) else str(cell) for cell in row] for row in rows]
    lines = [columns, ["---"] * len(columns), *texts]
    return "".join(f"| {' | '.join(line)} |\n" for line in lines)


if __name__ == "__main__":
    found = msgspec.json.decode(Path(sys.argv[1]).read_bytes(), type=list[PeerResult])
    text, count = _TABLE.subn(lambda _: markdown(found), _PAGE.read_text())
    if count != 1:
        sys.exit(f"{_PAGE} does not have one place for the table")
    _PAGE.write_text(text)
