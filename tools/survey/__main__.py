"""Times about ninety features of zkv, each beside a peer, and lists the worst first.

    python -m tools.survey
    python -m tools.survey --rows 'count by|^redis: (KEYS|SCAN)'
    python -m tools.survey --rows 'under a text index' --sides client --source COMMIT --source .

A row's name begins with its group. `documents`, `typed` and `asyncio` stand beside a MongoDB replica set, `search`
beside PostgreSQL with GIN, `redis` beside a Redis that flushes each write, `http` beside the Python client, and
`command` beside redis-cli and the tools of MongoDB. All servers run on loopback ports. Only the servers and the data
that the chosen rows need are set up.

The sides of a row take turns, and their answers must agree. A time is the median in ms, and in brackets a multiple of
the peer's. With several sources, a second list has the time of the last one as a multiple of the first one's.

It needs the packages pydantic, redis and psycopg, and the programs of the peers on the PATH.
"""

import re
import sys
from collections.abc import Sequence
from typing import Annotated, Final

from tools.harness import Bench, Sources, benchmark
from tools.harness.rows import Row, Timer
from tools.survey import awaited, commands, documents, redis_commands, search, typed, web

_GROUPS: Final = {
    "documents": documents.rows,
    "typed": typed.rows,
    "asyncio": awaited.rows,
    "search": search.rows,
    "redis": redis_commands.rows,
    "http": web.rows,
    "command": commands.rows,
}


def all_rows(size: int) -> dict[str, Row]:
    """Return the rows by their names, which begin with the name of their group."""
    return {f"{group}: {name}": row for group, rows in _GROUPS.items() for name, row in rows(size).items()}


@benchmark
def measure(
    bench: Bench,
    rows: Annotated[str, "a regular expression for the names of rows"] = "",
    sides: Annotated[Sequence[str], "such as client,gateway, which starts no peer; default: all"] = (),
    size: Annotated[int, "documents, keys, and members of a large value", range(200, 10**9)] = 20_000,
    rounds: Annotated[int, "the least number of rounds of a row"] = 3,
    seconds: Annotated[float, "a quick row has more rounds, for about this time"] = 0.5,
    cpu: Annotated[bool, "measure the CPU time of the caller and its servers, for a busy machine"] = False,
    list: Annotated[bool, "print the rows and their sides, and measure nothing"] = False,
    source: Sources = (),
) -> None:
    """Compare the sides of the chosen rows."""
    timer = Timer(bench, all_rows, size, source, by_cpu=cpu)
    named = {name: row for name, row in timer.rows.items() if re.search(rows, name)}
    chosen = {name: own for name, row in named.items() if (own := [side for side in row if side in (sides or row)])}
    if not chosen:
        sys.exit("no row has such a name and such a side; `--list` prints them")
    for name, own in chosen.items():
        if list:
            print(f"{name:46} {', '.join(own)}")
        else:
            timer.compare(name, own, rounds, seconds=seconds)
    bench.sort_rows()
