"""Measure the CPU time and memory of the copies behind `app.sql`: python -m tools.report_memory documents|tenants

A source without a cluster makes up the documents, so the times leave out the scan. ZKV_SQL_MEMORY_MB sets the bound.
"""

import argparse
import resource
import sys
import time
from dataclasses import dataclass
from datetime import datetime
from decimal import Decimal
from functools import partial
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

import bson

import zkv
from zkv.core.client.steps import Steps
from zkv.documents.store.following.batches import Batch, Moment, Part, Rows

_BATCH = 10_000
_QUERY = "SELECT month(made), count(*) AS count, sum(total), max(note) FROM invoices GROUP BY 1"
_COLLECTION: Any = SimpleNamespace(records=frozenset(), ready_indexes=())
_DOCUMENTS = [
    bson.encode(
        {"_id": at, "made": datetime(2026, 1 + at % 12, 1), "total": bson.Decimal128(f"{at}.25"), "note": "x" * 40}
    )
    for at in range(_BATCH)
]


@dataclass
class Invoice:
    """The model of the documents."""

    id: int
    made: datetime
    total: Decimal
    note: str


class MadeUpSource:
    """A `Source` whose only collection has `size` documents, and never changes."""

    def __init__(self, size: int, *_: object) -> None:
        self._size, self._sent = size, 0
        self.need = self.begin = lambda *_, **__: None

    def next_batch(self) -> Steps[Batch]:
        """Return the next documents."""
        yield from ()
        keys = [at.to_bytes(20) for at in range(self._sent, min(self._sent + _BATCH, self._size))]
        rows = Rows(Part(0, "invoices", None, _COLLECTION), (), keys, _DOCUMENTS[: len(keys)])
        return Batch(rows=[rows], moment=Moment(0, "id") if self._sent + _BATCH >= self._size else None)

    def confirm(self) -> None:
        """Go on to the next batch."""
        self._sent += _BATCH


def report(app: zkv.App, tenant: str, size: int) -> None:
    """Load a tenant with so many documents, and check its report."""
    with patch("zkv.client.reports.runs.Follower", partial(MadeUpSource, size)), app.tenant(tenant):
        assert sum(row["count"] for row in app.sql(_QUERY)) == size


def peak_mb() -> int:
    """Return the most memory that this process has had."""
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss // (2**20 if sys.platform == "darwin" else 2**10)


def main() -> None:
    """Print the time for each document or tenant, and the growth of the memory, after each quarter."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("what", choices=["documents", "tenants"])
    parser.add_argument("--count", type=int, help="by default 2,000,000 documents or 2,000 tenants")
    options, app = parser.parse_args(), zkv.App("measured")
    count = options.count or (2_000_000 if options.what == "documents" else 2_000)
    app.collection("invoices", Invoice, per_tenant=True)
    report(app, "first", 1)
    before_mb = peak_mb()
    for step in range(4):
        began = time.process_time()
        if options.what == "documents":
            report(app, f"size {step}", size := count >> (3 - step))
            cost = f"{size} documents: {(time.process_time() - began) / size * 1e6:.1f} µs each"
        else:
            for number in range(size := count // 4):
                report(app, f"{step} {number}", 145)
            cost = f"{size * (step + 1)} tenants: {(time.process_time() - began) / size * 1e3:.1f} ms each"
        print(f"{cost}; the process has grown by {peak_mb() - before_mb} MB", flush=True)


if __name__ == "__main__":
    main()
