"""Measures how much counts at the nodes delay other requests, beside scans of the same rows.

    python -m tools.tally_delays [--rows 20000] [--seconds 2]

One process counts the documents by an index, or scans its entries, without a pause. Meanwhile this process reads one
document at a time from the same node. The loads take turns, and each line has the milliseconds of those reads.
"""

import argparse
import multiprocessing
import statistics
import time
from multiprocessing.synchronize import Event

import zkv
from zkv.documents.store.layout.keys import ENTRY, TABLE, is_in_bucket, kind_of
from zkv.testing import Cluster

_LOADS = ("nothing", "scans", "counts")
_ROUNDS = 3


def run_load(address: str, load: str, begun: Event, ended: Event) -> None:
    """Repeat the load until `ended`."""
    with zkv.connect(address, timeout_s=60) as client:
        entries = [key for key, _ in client.scan(table=TABLE) if is_in_bucket(key) and kind_of(key) == ENTRY]
        begun.set()
        while not ended.wait(0.05 if load == "nothing" else 0):
            if load == "counts":
                assert client.documents("desk").tickets.count_documents({"n": {"$gte": 0}}) == len(entries)
            elif load == "scans":
                assert sum(1 for _ in client.scan(table=TABLE, start=entries[0], end=entries[-1])) == len(entries) - 1


def delays_ms(cluster: Cluster, client: zkv.Client, load: str, seconds: float) -> list[float]:
    """Return the times of the reads beside one round of a load."""
    context, tickets, found = multiprocessing.get_context("spawn"), client.documents("desk").tickets, []
    begun, ended = context.Event(), context.Event()
    process = context.Process(target=run_load, args=(cluster.address, load, begun, ended), daemon=True)
    process.start()
    assert begun.wait(60), "the load has not begun"
    end_s = time.perf_counter() + seconds
    while (began_s := time.perf_counter()) < end_s:
        tickets.find_one({"_id": 0})
        found.append(1_000 * (time.perf_counter() - began_s))
        time.sleep(0.002)  # so that the reads arrive at any moment of the load, and not mostly between its steps
    ended.set()
    process.join()
    assert process.exitcode == 0, "the load has failed"
    return found


def main() -> None:
    """Run the command."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rows", type=int, default=20_000)
    parser.add_argument("--seconds", type=float, default=2, help="of each round")
    parser.add_argument("--rounds", type=int, default=_ROUNDS)
    options, times = parser.parse_args(), {load: list[float]() for load in _LOADS}
    with Cluster(nodes=1) as cluster, cluster.client(timeout_s=60) as client:
        client.documents("desk").tickets.create_index("n")
        client.documents("desk").tickets.insert_many([{"_id": n, "n": n} for n in range(options.rows)])
        for load in _LOADS * options.rounds:
            times[load] += delays_ms(cluster, client, load, options.seconds)
    for load, some in times.items():
        tail = sorted(some)[len(some) * 99 // 100]
        print(f"beside {load:8} median {statistics.median(some):.2f}  99th percentile {tail:.2f}")


if __name__ == "__main__":
    main()
