"""Compares zkv with PostgreSQL and MongoDB on the pages of a web application.

    python -m tools.application.pages --stores zkv,postgres,mongodb
    python -m tools.application.pages --stores zkv --source COMMIT --source .

One account has 5,000 of 20,000 invoices, each with money, a date and three lines. The pages are one invoice, a `miss`
by id, a `list` of 50, an `export` of 5,000, a `count` by an index and an `unindexed` one, the `sums` by month, and the
`top` ten customers. Only zkv has `trips`, a list of 50 dataclasses with asyncio, and for 1,000 invoices `insert` and
the `check` of a migration.

Each store has three copies on loopback ports. The stores take turns in each round, and their answers must agree.
Each caller keeps all invoices in memory, about 320,000 objects, and its garbage collector runs with Python's defaults.
`ms` is the median time of a page, and `client_ms` its CPU time in the caller. Only some calls meet a full collection,
so `mean_ms` is the mean time, and `mean_gc_ms` the collector's share of it. The manual has that mean for `export`,
whose models alone are 70,000 objects. zkv's sums go through `raw`.

It needs pydantic. PostgreSQL also needs psycopg and its programs; MongoDB needs mongod.
"""

from collections.abc import Sequence
from typing import Annotated

from tools.application.pages.stores import PAGES, STORES, rows
from tools.harness import Bench, Sources, benchmark
from tools.harness.rows import Timer


@benchmark
def measure(
    bench: Bench,
    stores: Annotated[Sequence[str], STORES] = ("zkv", "postgres"),
    pages: Annotated[Sequence[str], PAGES] = PAGES,
    invoices: int = 20_000,
    rounds: int = 25,
    source: Sources = (),
) -> None:
    """Compare the stores on each page."""
    timer = Timer(bench, rows, invoices, source)
    for page in pages:
        timer.compare(page, [store for store in stores if store in timer.rows[page]], rounds, means=("ms", "gc_ms"))
