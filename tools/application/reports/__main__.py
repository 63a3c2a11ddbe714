"""Compares reports by `app.sql` with PostgreSQL, and the first report with a pipeline.

    python -m tools.application.reports --shards 1 16
    python -m tools.application.reports --reports months-medium,lines-large --small-tenants 0

The large tenant has 50,000 invoices, the medium one 5,000, and each of 1,000 small ones 145. The name of a report ends
with the tenants that it covers. Each store has three copies on loopback ports. The stores take turns in each round, and
their answers must agree. Each report is timed at rest, and right after a write that it must show.

`zkv_ms` and `postgres_ms` are medians, and `speed` is the second over the first. `first_ms` is the time of a report in
a new client, which loads the copy. `multiple` is that over `pipeline_ms`, the time of the same sums by `aggregate` in a
loop over the tenants. The last line of the output is JSON.

It needs the packages duckdb, pydantic and psutil. PostgreSQL also needs psycopg and its programs on the PATH.
"""

import argparse
import gc
import json
import logging
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from decimal import Decimal
from functools import partial
from random import Random
from statistics import median
from typing import Final
from uuid import UUID

from tools.application.options import names
from tools.application.reports.data import MEDIUM, REPORTS, Report, invoices_by_tenant
from tools.application.reports.stores import Postgres, Zkv
from tools.application.store import Statistics

_STORES: Final[dict[str, type[Zkv | Postgres]]] = {"zkv": Zkv, "postgres": Postgres}
_FIRST_ROUNDS: Final = 3  # in one tenant; a first report over all tenants runs once


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("--stores", type=partial(names, _STORES), default=",".join(_STORES), help="default: %(default)s")
    add("--reports", type=partial(names, REPORTS), default=",".join(REPORTS), help="default: %(default)s")
    add(
        "--shards",
        type=int,
        nargs="+",
        choices=[1, 2, 4, 8, 16, 32, 64],
        default=[1],
        metavar="N",
        help="the shards that have the tenants; a further number repeats the reports over all tenants",
    )
    add("--large", type=int, default=50_000, help="the invoices of the large tenant")
    add("--small-tenants", type=int, default=1_000)
    add("--rounds", type=int, default=15)
    add("--rest", type=float, default=5, help="the seconds in which the stores finish their work after the setup")
    return parser.parse_args()


def _timed[T](call: Callable[[Report], T], report: Report, times: list[float]) -> T:
    began_s = time.perf_counter()
    answer = call(report)
    times.append(1_000 * (time.perf_counter() - began_s))
    return answer


class _Comparison:
    """The running stores, which have the same invoices."""

    def __init__(self, stack: ExitStack, options: argparse.Namespace) -> None:
        stored = invoices_by_tenant(options.large, options.small_tenants)
        gc.freeze()  # no collection should walk these invoices
        self._stores = {name: _STORES[name](stack, stored) for name in options.stores}
        self._ids: dict[str, list[UUID]] = {tenant: [one.id for one in some] for tenant, some in stored.items()}
        self._options, self._draw = options, Random(3)

    def cases(self) -> Iterator[tuple[str, Statistics]]:
        """Measure each case, and yield its name and result."""
        ours, chosen = self._stores.get("zkv"), {name: REPORTS[name] for name in self._options.reports}
        for turn, shards in enumerate(sorted(self._options.shards)):
            if isinstance(ours, Zkv):
                ours.split(shards)
            time.sleep(self._options.rest)
            for name, report in [(name, one) for name, one in chosen.items() if not (turn and one.tenant)]:
                case = name if shards == 1 else f"{name}, {shards} shards"
                if isinstance(ours, Zkv) and report.pipeline and not turn:
                    yield f"{case}, first", self._first(ours, report)
                yield case, self._rounds(report, writes=False)
                yield f"{case}, after a write", self._rounds(report, writes=True)

    def _first(self, ours: Zkv, report: Report) -> Statistics:
        first: list[float] = []
        pipeline: list[float] = []
        for _ in range(_FIRST_ROUNDS if report.tenant else 1):
            sums = _timed(ours.sums, report, pipeline)
            ours.connect()
            if any(sums.get(key) != total for key, total in _timed(ours.answer, report, first)):
                sys.exit(f"the pipeline differs from {report.query}")
        return {
            "first_ms": median(first),
            "pipeline_ms": median(pipeline),
            "multiple": median(first) / median(pipeline),
        }

    def _rounds(self, report: Report, *, writes: bool) -> Statistics:
        """The first round is not counted, because it can load a column."""
        times: dict[str, list[float]] = {name: [] for name in self._stores}
        for number in range(self._options.rounds + 1):
            if writes:
                self._write(report.tenant or MEDIUM)
            order = list(self._stores)[:: -1 if number % 2 else 1]
            answers = [_timed(self._stores[name].answer, report, times[name]) for name in order]
            if not answers[0] or answers[0] != answers[-1]:
                sys.exit(f"the stores differ in {report.query}: {dict(zip(order, answers, strict=True))}")
        found = {f"{name}_ms": median(some[1:]) for name, some in times.items()}
        return found | ({"speed": found["postgres_ms"] / found["zkv_ms"]} if len(found) > 1 else {})

    def _write(self, tenant: str) -> None:
        invoice, total = self._draw.choice(self._ids[tenant]), Decimal(self._draw.randrange(10**6)).scaleb(-2)
        for name in sorted(self._stores):  # zkv is the last, so its copy gets no time to catch up
            self._stores[name].update(tenant, invoice, total)


def main() -> None:
    """Run the command. It fails if two stores give different answers."""
    logging.getLogger("zkv.queries").setLevel(logging.ERROR)  # the pipelines are slow on purpose
    options, results = _options(), {}
    with ExitStack() as stack:
        for case, statistics in _Comparison(stack, options).cases():
            results[case] = {name: round(value, 2) for name, value in statistics.items()}
            print(f"{case:42}" + "  ".join(f"{name} {value}" for name, value in results[case].items()), flush=True)
    print(json.dumps(results))


if __name__ == "__main__":
    main()
