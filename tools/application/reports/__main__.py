"""Compares reports by `app.sql` with PostgreSQL, and the first report with a pipeline.

    python -m tools.application.reports --shards 1 16
    python -m tools.application.reports --reports months-medium,lines-large --small-tenants 0

The large tenant has 50,000 invoices, the medium one 5,000, and each of 1,000 small ones 145. The name of a report ends
with the tenants that it covers. Each store has three copies on loopback ports. The stores take turns in each round, and
their answers must agree. Each report is timed at rest, and right after a write that it must show.
Both stores run the same SQL. zkv was not tuned for the last five reports of the manual's table.

A row that ends with `first` has the time of a report in a new client, which loads the copy. It stands beside the
time of the same sums by `aggregate`, in a loop over the tenants.

It needs duckdb and pydantic. PostgreSQL also needs psycopg and its programs.
"""

from collections.abc import Sequence
from functools import partial
from typing import Annotated, Final

from tools.application.reports.data import REPORTS
from tools.application.reports.stores import SHARDS, STORES, rows
from tools.harness import Bench, Sources, benchmark
from tools.harness.rows import Timer

_FIRST_ROUNDS: Final = 3  # in one tenant; a first report over all tenants runs once


@benchmark
def measure(
    bench: Bench,
    stores: Annotated[Sequence[str], STORES] = tuple(STORES),
    reports: Annotated[Sequence[str], REPORTS] = tuple(REPORTS),
    shards: Annotated[Sequence[int], "that have the tenants; more numbers repeat the reports over all", SHARDS] = (1,),
    large: Annotated[int, "the invoices of the large tenant"] = 50_000,
    small_tenants: int = 1_000,
    rounds: int = 15,
    source: Sources = (),
) -> None:
    """Compare the stores on each report."""
    timer = Timer(bench, partial(rows, reports, sorted(shards), small_tenants), large, source)
    for name, row in timer.rows.items():
        if "pipeline" not in row:
            timer.compare(name, stores, rounds)
        elif "zkv" in stores:
            timer.compare(name, row, _FIRST_ROUNDS if REPORTS[name.partition(",")[0]].tenant else 1)
