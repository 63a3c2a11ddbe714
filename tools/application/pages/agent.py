"""The process that runs the pages of one store. Each tree of zkv in a comparison needs its own.

It reads the name of a page from stdin, and writes a digest of the answer and the times to stdout, as lines of JSON.
"""

import gc
import json
import logging
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack
from hashlib import blake2b
from typing import Any, Final

from pydantic import BaseModel

from tools.application.pages.data import invoices
from tools.application.pages.stores import STORES

_QUICK: Final = ("one", "miss", "list", "trips")  # a turn calls each of these ten times


class _Collections:
    """A callback of the garbage collector that adds up its CPU time."""

    def __init__(self) -> None:
        self.cpu_s = 0.0

    def __call__(self, phase: str, _: object) -> None:
        self.cpu_s += time.process_time() * (-1 if phase == "start" else 1)


def _turn(page: Callable[[], Any], calls: int, collections: _Collections) -> dict[str, Any]:
    times = []
    for _ in range(calls):
        began_s, cpu_s, gc_s = time.perf_counter(), time.process_time(), collections.cpu_s
        answer = page()
        times.append((time.perf_counter() - began_s, time.process_time() - cpu_s, collections.cpu_s - gc_s))
    return {"answer": blake2b(_text(answer).encode()).hexdigest(), "times": times}


def _text(answer: Any) -> str:
    if isinstance(answer, list):
        return "".join(map(_text, answer))
    if isinstance(answer, BaseModel):
        return answer.model_dump_json()
    return repr(sorted(answer.items()) if isinstance(answer, dict) else answer)


def main() -> None:
    """Serve until stdin ends. The first line has the store and the number of invoices. Its reply lists the pages."""
    logging.getLogger("zkv.queries").setLevel(logging.ERROR)  # one page has no index on purpose
    with ExitStack() as stack:
        store, count = json.loads(sys.stdin.readline())
        kept = invoices(count)  # they stand for the other objects of an application, which a full collection walks
        pages, collections = STORES[store](stack, kept), _Collections()
        gc.callbacks.append(collections)
        print(json.dumps([*pages]), flush=True)
        for [name] in map(json.loads, sys.stdin):
            print(json.dumps(_turn(pages[name], 10 if name in _QUICK else 1, collections)), flush=True)


if __name__ == "__main__":
    main()
