"""Measures how much counts at the nodes delay other requests, beside scans of the same rows.

    python -m tools.tally_delays

This process counts the documents by an index, or scans its entries, without a pause. Meanwhile a probe reads one
document at a time from the same node. The loads take turns, and the figures are the times of those reads.
"""

import time
from collections.abc import Callable
from functools import partial
from typing import Annotated

import zkv
from tools.harness import Bench, Figures, benchmark
from tools.harness.loads import Probe
from zkv.documents.store.layout.keys import ENTRY, TABLE, is_in_bucket, kind_of

_PAUSE_S = 0.002  # so that the reads arrive at any moment of the load, and not mostly between its steps


def _read(client: zkv.Client, _: int) -> object:
    return client.documents("desk").tickets.find_one({"_id": 0})


@benchmark
def measure(bench: Bench, rows: int = 20_000, seconds: Annotated[float, "of each turn"] = 2, rounds: int = 3) -> None:
    """Time the reads beside each load."""
    cluster = bench.cluster(1)
    client = bench.client(cluster)
    tickets = client.documents("desk").tickets
    tickets.create_index("n")
    tickets.insert_many([{"_id": n, "n": n} for n in range(rows)])
    entries = [key for key, _ in client.scan(table=TABLE) if is_in_bucket(key) and kind_of(key) == ENTRY]
    probe = bench.process(Probe, cluster.addresses(), [_read], _PAUSE_S)

    def beside(load: Callable[[], object], expected: object) -> Figures:
        probe.call(Probe.take)
        end_s = time.monotonic() + seconds
        while time.monotonic() < end_s:
            assert load() == expected
        return probe.call(Probe.take)

    def scan() -> int:
        return sum(1 for _ in client.scan(table=TABLE, start=entries[0], end=entries[-1]))

    loads = {
        "nothing": partial(beside, lambda: time.sleep(0.05), None),
        "scans": partial(beside, scan, rows - 1),
        "counts": partial(beside, lambda: tickets.count_documents({"n": {"$gte": 0}}), rows),
    }
    figures = bench.compare("a read beside", loads, rounds)
    bench.none("loads beside which reads have failed", [load for load, own in figures.items() if own["errors"]])
