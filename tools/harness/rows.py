"""Times a table of calls. Each row has a call for each side, and the answers of the sides must agree.

A side is one of the PEERS, or an interface of zkv. Each peer and each tree of zkv has a process that starts its servers
and makes its calls. The first turn of a row does not count, so it can fill the store.

`ms` is the time of a call, `client_ms` its CPU time in the caller, and `gc_ms` the garbage collector's part of that.
On a busy machine, `by_cpu` puts `cpu_ms` first, the CPU time of the caller, its servers and its commands.
"""

import gc
import json
import logging
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from decimal import Decimal
from functools import cache, partial
from hashlib import blake2b
from typing import Any, Final

from tools.harness.bench import PEERS, Bench
from tools.harness.remote import Remote
from tools.harness.results import ANSWER, Figures
from tools.harness.stores import Store
from tools.harness.usage import descendants_cpu_s, wait_until_quiet

Call = Callable[[Any], Any]  # takes a handle, such as a database, and returns an answer
Row = dict[str, Callable[[Store], Any]]  # by side; the others are compared with the first
RowsOf = Callable[[int], dict[str, Row]]  # takes the size of the stores
_SETTLE_S: Final = 5


@dataclass(frozen=True)
class Prepared:
    """What a call returns if only its last part counts. A turn has the mean of so many `calls` of `run`."""

    run: Callable[[], Any]
    calls: int = 1


def on_each(sides: Mapping[str, Callable[[Store], Any]], calls: Mapping[str, Call]) -> dict[str, Row]:
    """Return rows whose sides run the same call. `sides` has the function that returns the handle of each."""
    return {name: {side: partial(_on, handle, call) for side, handle in sides.items()} for name, call in calls.items()}


def _on(handle: Callable[[Store], Any], call: Call, store: Store) -> Any:
    return call(handle(store))


def filled[T](fill: Callable[..., T]) -> Callable[..., T]:
    """Decorate a function that stores data. It runs once, and returns when the servers have ended their later work."""

    @cache
    def once(*arguments: Any) -> T:
        handle = fill(*arguments)
        wait_until_quiet(_SETTLE_S)
        return handle

    return once


class Timer:
    """Times the rows that `rows_of` returns. Each process calls it, so it must be a module's function or a partial."""

    def __init__(
        self, bench: Bench, rows_of: RowsOf, size: int, sources: Sequence[str] = (), *, by_cpu: bool = False
    ) -> None:
        self.rows, self._bench = rows_of(size), bench
        self._callers = cache(lambda store: bench.sides(store, sources, _Caller, rows_of, size, by_cpu))

    def compare(self, row: str, sides: Iterable[str], rounds: int, **options: Any) -> dict[str, Figures]:
        """Measure these sides of a row, with the options of `Bench.compare`."""
        turns: dict[str, Callable[[], Figures]] = {}
        for side in sides:
            callers: dict[str, Remote[_Caller]] = self._callers(side if side in PEERS else "zkv")
            turns |= {side + tree: partial(one.call, _Caller.turn, row, side) for tree, one in callers.items()}
        self._bench.rounds(turns, 1)
        return self._bench.compare(row, turns, rounds, **options)


class _Caller:
    def __init__(self, bench: Bench, store: str, rows_of: RowsOf, size: int, by_cpu: bool) -> None:
        logging.getLogger("zkv.queries").setLevel(logging.ERROR)  # some rows have no index on purpose
        self._store, self._rows, self._by_cpu = Store(bench, store, size), rows_of(size), by_cpu
        self._collected_s = 0.0
        gc.callbacks.append(self._time_collection)

    def turn(self, row: str, side: str) -> Figures:
        answer, seconds = self._timed(Prepared(partial(self._rows[row][side], self._store)))
        if isinstance(answer, Prepared):
            answer, seconds = self._timed(answer)
        text = json.dumps(answer, sort_keys=True, default=_plain)
        digest = f"{text[:60]} ({blake2b(text.encode(), digest_size=8).hexdigest()})"
        return {name: 1_000 * value for name, value in seconds.items()} | {ANSWER: digest}

    def _timed(self, call: Prepared) -> tuple[Any, Figures]:
        servers_s = descendants_cpu_s if self._by_cpu else float  # the search for processes is slow
        before = servers_s(), self._collected_s, time.process_time(), time.perf_counter()
        for _ in range(call.calls):
            answer = call.run()
        after = time.perf_counter(), time.process_time(), self._collected_s, servers_s()
        wall, client, collected, servers = (
            (end - start) / call.calls for end, start in zip(after, before[::-1], strict=True)
        )
        seconds = {"ms": wall, "client_ms": client, "gc_ms": collected}
        return answer, ({"cpu_ms": servers + client} if self._by_cpu else {}) | seconds

    def _time_collection(self, phase: str, _: object) -> None:
        self._collected_s += time.process_time() * (-1 if phase == "start" else 1)


def _plain(value: Any) -> object:
    """Return what JSON can hold of a value. Equal values of different stores give the same."""
    if hasattr(value, "model_dump_json"):
        return value.model_dump_json()
    return repr(value.normalize() if isinstance(value, Decimal) else value)
