"""Measures the time and the memory of reports in SQL on a large collection, or on many tenants.

    python -m tools.growth.reports --documents 2000000
    python -m tools.growth.reports --tenants 10000

With `--documents`, a new process loads an eighth of one collection, and later another loads all of it. A document may
then take at most 1.5 times as long. With `--tenants`, one process runs a report in each tenant, in four threads.

Each report must be right. `peak_mb` is the most memory that the process has had beyond that after `SELECT 1`. It must
stay within `bound_mb`, which the variable ZKV_SQL_MEMORY_MB sets. The cluster has one node, so that the setup is short.
The last line of the output is JSON. Linux only.
"""

import argparse
import json
import os
import sys
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from functools import partial
from multiprocessing import get_context
from typing import Final

from bson import Decimal128, encode

import zkv
from tools.growth.usage import usage_of
from zkv.client.reports.limits import MEMORY_BYTES_MAX
from zkv.client.reports.pool import MEMORY_VARIABLE
from zkv.documents.store.layout.id_field import encoded_id
from zkv.documents.store.layout.keys import COUNT, DOCUMENT, TABLE
from zkv.testing import Cluster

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

    def __init__(self, client: zkv.Client) -> None:
        self.app = client.app("growth")
        self._invoices = self.app.collection("invoices", Invoice, per_tenant=True)

    def create(self, job: Job) -> None:
        tenant, ids = job
        self.app.tenants.create(tenant)
        with self.app.tenant(tenant):
            self._invoices.insert_many(list(map(_invoice, ids)))

    def report(self, job: Job) -> None:
        tenant, ids = job
        with self.app.tenant(tenant):
            rows = self.app.sql(_QUERY).to_list()
        if (sum(one["count"] for one in rows), sum(one["total"] for one in rows) * 100) != (len(ids), sum(ids)):
            sys.exit(f"the report of {tenant} is wrong: {rows}")


def _invoice(id: int) -> Invoice:
    return Invoice(id, _START + timedelta(minutes=id), Decimal(id).scaleb(-2))


def _create_tenants(address: str, jobs: Sequence[Job]) -> None:
    with zkv.connect(address, timeout_s=120) as client, ThreadPoolExecutor(_WRITER_THREADS) as writers:
        list(writers.map(_Program(client).create, jobs))


def _add_rows(address: str, batches: Sequence[range]) -> None:
    """Add documents to the only collection. Its rows are written directly, because `insert_many` would take minutes."""
    with zkv.connect(address, timeout_s=120) as client:
        first = b"/" + DOCUMENT + encoded_id(0)
        bucket = next(key for key, _ in client.scan(table=TABLE) if key.endswith(first)).removesuffix(first) + b"/"
        for ids in batches:
            documents = [
                {"_id": one.id, "made": one.made, "total": Decimal128(one.total)} for one in map(_invoice, ids)
            ]
            client.mput({bucket + DOCUMENT + encoded_id(one["_id"]): encode(one) for one in documents}, table=TABLE)
            client.increment(bucket + COUNT, len(ids), table=TABLE)


def _report(address: str, jobs: Sequence[Job]) -> dict[str, float]:
    with zkv.connect(address, timeout_s=120) as client, ThreadPoolExecutor(_READER_THREADS) as readers:
        program = _Program(client)
        program.app.sql("SELECT 1").to_list()
        before, began_s = usage_of(os.getpid()), time.monotonic()
        for done, _ in enumerate(readers.map(program.report, jobs), 1):
            if done % 1_000 == 0:
                print(f"{done} tenants: {usage_of(os.getpid()).memory_bytes // _MB} MB in all", flush=True)
        seconds, after = time.monotonic() - began_s, usage_of(os.getpid())
    return {"seconds": round(seconds, 2), "peak_mb": (after.peak_bytes - before.memory_bytes) // _MB}


def _measure[T](
    address: str, write: Callable[[str, Sequence[T]], None], written: Sequence[T], reported: Sequence[Job]
) -> dict[str, float]:
    """Write in several processes, and then report in a new one."""
    began_s = time.monotonic()
    with ProcessPoolExecutor(_WRITERS, get_context("spawn")) as writers:
        list(writers.map(partial(write, address), [written[at::_WRITERS] for at in range(_WRITERS)]))
    print(f"written in {time.monotonic() - began_s:.1f} s", flush=True)
    with ProcessPoolExecutor(1, get_context("spawn")) as reader:
        return reader.submit(_report, address, reported).result()


def _documents(address: str, count: int) -> dict[str, float]:
    _create_tenants(address, [("large", range(1))])
    each_us = []
    for ids in (range(1, count // 8), range(count // 8, count)):
        batches = [ids[at : at + _BATCH] for at in range(0, len(ids), _BATCH)]
        result = _measure(address, _add_rows, batches, [("large", range(ids.stop))])
        each_us.append(round(result["seconds"] / ids.stop * 1e6, 1))
        print(f"{ids.stop} documents: {each_us[-1]} µs for each, peak_mb {result['peak_mb']}", flush=True)
    return result | {"document_us": each_us[1], "slowdown": round(each_us[1] / each_us[0], 2)}


def _tenants(address: str, count: int) -> dict[str, float]:
    jobs = [(f"tenant{number}", range(_OF_TENANT)) for number in range(count)]
    _create_tenants(address, jobs[:1])  # it also creates the table
    return _measure(address, _create_tenants, jobs[1:], jobs)


def main() -> None:
    """Run the command. It fails if a report is wrong, or exceeds a bound."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    size = parser.add_mutually_exclusive_group(required=True)
    size.add_argument("--documents", type=int, metavar="N")
    size.add_argument("--tenants", type=int, metavar="N")
    options = parser.parse_args()
    with Cluster(nodes=1) as cluster:
        run = _documents if options.documents else _tenants
        result = run(cluster.address, options.documents or options.tenants)
    result["bound_mb"] = int(os.environ.get(MEMORY_VARIABLE) or MEMORY_BYTES_MAX // _MB)
    print(json.dumps(result))
    if result["peak_mb"] > result["bound_mb"] or result.get("slowdown", 1) > _SLOWDOWN_MAX:
        sys.exit("the reports have exceeded a bound")


if __name__ == "__main__":
    main()
