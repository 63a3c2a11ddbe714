"""The process that runs the rows of one store. Each tree of zkv in a comparison needs its own.

It reads a row and a side from stdin, and writes a digest of the answer and the times to stdout, as lines of JSON.
"""

import json
import logging
import signal
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from hashlib import blake2b
from typing import Any, Final

from tools.survey import awaited, commands, documents, redis_commands, search, typed, web
from tools.survey.rows import Lacking, Prepared, Row
from tools.survey.stores import CpuTime, Store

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


def _turn(call: Callable[[], Any], *, by_cpu: bool) -> dict[str, Any]:
    clock = CpuTime().spent_s if by_cpu else time.perf_counter
    began_s = clock()
    answer = call()
    seconds = clock() - began_s
    if isinstance(answer, Prepared):
        return _turn(answer.run, by_cpu=by_cpu)
    text = json.dumps(answer, sort_keys=True, default=repr)
    return {"answer": f"{text[:60]} ({blake2b(text.encode(), digest_size=8).hexdigest()})", "seconds": seconds}


def main() -> None:
    """Serve until stdin ends. The first line has the store and the options. A lacking method gives null."""
    logging.getLogger("zkv.queries").setLevel(logging.ERROR)  # some rows have no index on purpose
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # so that the stack ends the servers, and deletes their data
    with ExitStack() as stack:
        name, size, by_cpu = json.loads(sys.stdin.readline())
        store, rows = Store(stack, name, size), all_rows(size)
        print("null", flush=True)
        for row, side in map(json.loads, sys.stdin):
            try:
                print(json.dumps(_turn(partial(rows[row][side], store), by_cpu=by_cpu)), flush=True)
            except Lacking:
                print("null", flush=True)


if __name__ == "__main__":
    main()
