"""Writes the results of `bin/bench-peers` into docs/operate/performance.md and the README, and prints the table.

bin/bench-peers --json > build/peers.json
.venv/bin/python -m tools.comparison build/peers.json [MORE.json...]      # a later file replaces rows of earlier ones

The benchmark needs `redis-server` and `etcd` on the PATH. Its method:

- Each store is measured five times, alternating with the others. A figure is the median of its rounds, and a multiple
  is the ratio of two such medians, rounded down. The wait after a killed gateway is the longest of five.
- zkv has three nodes, a table with the default number of shards, and one gateway. A write is on the disks of a
  majority. Each kind of load first runs until the leaders have gathered on one node, for at most 10 s.
- Redis has `appendfsync always` and two replicas, and its client is redis-py with hiredis. A SET is on one disk, so a
  failover can lose it. `WAIT 1` also waits for a replica.
- etcd has three members, and takes the place of Redis for transactions. Each writes two keys, mostly in two shards.
- The server of bare pyzmq only keeps a dict. For a write, two servers flush the message first.
- Before each round, the callers read each key once. The hits are the share of the later reads that the cache of the
  client or gateway has answered.
- A caller has one request in flight, on 1,000 keys. With 64 outstanding requests, zkv's asyncio client and Redis's
  pipelines use 10,000 keys. YCSB A is half reads and half updates. The rows with "gateway" use redis-py for zkv too.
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
