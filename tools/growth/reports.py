"""Measures the time and the memory of reports in SQL on a large collection, or on many tenants.

    python -m tools.growth.reports --documents 2000000
    python -m tools.growth.reports --tenants 10000

With `--documents`, a new process loads an eighth of one collection, and later another loads all of it. A document may
then take at most 1.5 times as long. With `--tenants`, one process runs a report in each tenant, in four threads.

Each report must be right. `peak_mb` is the most memory that the process has had beyond that after `SELECT 1`. It must
stay within the bound that ZKV_SQL_MEMORY_MB sets. The cluster has one node, so that the setup is short.
"""

import os
import sys
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from typing import Final

from bson import Decimal128, encode

import zkv
from tools.harness import Bench, Figures, benchmark
from tools.harness.usage import usage_of
from zkv.client.reports.limits import MEMORY_BYTES_MAX
from zkv.client.reports.pool import MEMORY_VARIABLE
from zkv.documents.store.layout.id_field import encoded_id
from zkv.documents.store.layout.keys import COUNT, DOCUMENT, TABLE

_MB: Final = 1024 * 1024
_START: Final = datetime(2026, 1, 1, tzinfo=UTC)
_QUERY: Final = "SELECT month(made), count(id) AS count, sum(total) AS total FROM invoices GROUP BY 1"
_BATCH: Final = 5_000
_OF_TENANT: Final = 10  # documents
_WRITERS, _WRITER_THREADS, _READER_THREADS = 2, 16, 4
_SLOWDOWN_MAX: Final = 1.5

Job = tuple[str, range]  # a tenant, and the ids of documents


@dataclass
class Invoice:
    """Its total has as many cents as its id."""

    id: int
    made: datetime
    total: Decimal


class _Program:
    """The app in one process."""

    def __init__(self, bench: Bench, address: str) -> None:
        self._client = bench.enter(zkv.connect(address, timeout_s=120))
        self._app = self._client.app("growth")
        self._invoices = self._app.collection("invoices", Invoice, per_tenant=True)

    def create(self, jobs: Sequence[Job]) -> None:
        with ThreadPoolExecutor(_WRITER_THREADS) as writers:
            list(writers.map(self._create, jobs))

    def add_rows(self, batches: Sequence[range]) -> None:
        """Add documents to the only collection. Its rows are written directly: `insert_many` would take minutes."""
        client, first = self._client, b"/" + DOCUMENT + encoded_id(0)
        bucket = next(key for key, _ in client.scan(table=TABLE) if key.endswith(first)).removesuffix(first) + b"/"
        for ids in batches:
            documents = [
                {"_id": one.id, "made": one.made, "total": Decimal128(one.total)} for one in map(_invoice, ids)
            ]
            client.mput({bucket + DOCUMENT + encoded_id(one["_id"]): encode(one) for one in documents}, table=TABLE)
            client.increment(bucket + COUNT, len(ids), table=TABLE)

    def report(self, jobs: Sequence[Job]) -> Figures:
        self._app.sql("SELECT 1").to_list()
        before, began_s = usage_of(os.getpid()), time.monotonic()
        with ThreadPoolExecutor(_READER_THREADS) as readers:
            list(readers.map(self._report, jobs))
        seconds, after = time.monotonic() - began_s, usage_of(os.getpid())
        return {"s": seconds, "peak_mb": (after.peak_bytes - before.memory_bytes) // _MB}

    def _create(self, job: Job) -> None:
        tenant, ids = job
        self._app.tenants.create(tenant)
        with self._app.tenant(tenant):
            self._invoices.insert_many(list(map(_invoice, ids)))

    def _report(self, job: Job) -> None:
        tenant, ids = job
        with self._app.tenant(tenant):
            rows = self._app.sql(_QUERY).to_list()
        if (sum(one["count"] for one in rows), sum(one["total"] for one in rows) * 100) != (len(ids), sum(ids)):
            sys.exit(f"the report of {tenant} is wrong: {rows}")


def _invoice(id: int) -> Invoice:
    return Invoice(id, _START + timedelta(minutes=id), Decimal(id).scaleb(-2))


@benchmark
def measure(bench: Bench, documents: int = 0, tenants: int = 0) -> None:
    """Write in several processes, and report in a new one."""
    if bool(documents) == bool(tenants):
        sys.exit("give either --documents or --tenants")
    address = bench.cluster(1).address
    writers = [bench.process(_Program, address) for _ in range(_WRITERS)]

    def run[T](row: str, write: Callable[[_Program, Sequence[T]], None], parts: Sequence[T], jobs: list[Job]) -> float:
        for written in [writer.submit(write, parts[at::_WRITERS]) for at, writer in enumerate(writers)]:
            written()
        with bench.scope():
            bench.record(row, used := bench.process(_Program, address).call(_Program.report, jobs))
        bench.at_most("peak_mb", used["peak_mb"], int(os.environ.get(MEMORY_VARIABLE) or MEMORY_BYTES_MAX // _MB))
        return float(used["s"])

    jobs = [(f"tenant{number}", range(_OF_TENANT)) for number in range(tenants)] or [("large", range(1))]
    writers[0].call(_Program.create, jobs[:1])  # it also creates the table
    if tenants:
        run(f"{tenants} tenants", _Program.create, jobs[1:], jobs)
        return
    each_s = []
    for ids in (range(1, documents // 8), range(documents // 8, documents)):
        batches = [ids[at : at + _BATCH] for at in range(0, len(ids), _BATCH)]
        each_s.append(run(f"{ids.stop} documents", _Program.add_rows, batches, [("large", range(ids.stop))]) / ids.stop)
    bench.at_most("time for a document, over that among an eighth", each_s[1] / each_s[0], _SLOWDOWN_MAX)
