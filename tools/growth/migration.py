"""`zkv migrate` beside writers, killed twice: `python -m tools.growth.migration --documents 50000`. Linux only.

Each document must be changed once, and keep all updates. Compare the CPU time and the memory of two sizes.
"""

import argparse
import os
import subprocess
import sys
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from random import Random
from threading import Event

import zkv
from tools.criteria import report
from tools.growth.usage import total_cpu_s, usage_of
from zkv.testing import Cluster

_BATCH = 1_000
_WRITERS = 2
_PAUSE_S = 0.02


def write(accounts: zkv.Collection, count: int, seed: int, ended: Event) -> Counter[int]:
    """Update random documents until the end. Returns the number of updates of each."""
    source, visits = Random(seed), Counter[int]()
    while not ended.wait(_PAUSE_S):
        number = source.randrange(count)
        accounts.update_one({"_id": number}, {"$inc": {"visits": 1}})
        visits[number] += 1
    return visits


def migrate(address: str, accounts: zkv.Collection, kill_at: int | None) -> tuple[int, float, int]:
    """Run the command, until it has changed the document `kill_at`. Returns exit code, CPU time and peak memory."""
    words = [sys.executable, "-m", "zkv", "migrate", "tools.growth.migration_app", "--address", address]
    before, peak_bytes = os.times(), 0
    with subprocess.Popen(words) as process:
        while process.poll() is None:
            with suppress(KeyError, OSError):  # it has just ended
                peak_bytes = usage_of(process.pid).peak_bytes
            if kill_at is not None and accounts.find_one({"_id": kill_at, "changes": 1}):
                process.kill()
            time.sleep(_PAUSE_S)
    after = os.times()
    cpu_s = after.children_user + after.children_system - before.children_user - before.children_system
    print(f"exit code {process.returncode}: {cpu_s:.1f} s of CPU, {peak_bytes / 1e6:.0f} MB", flush=True)
    return process.returncode, cpu_s, peak_bytes


def main() -> int:
    """Run the measurement, and return the exit code."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--documents", type=int, default=50_000)
    count = parser.parse_args().documents
    with Cluster(nodes=1) as cluster, zkv.connect(cluster.address, timeout_s=60) as client:
        accounts, ended = client.app("bank").collection("accounts"), Event()
        for start in range(0, count, _BATCH):
            numbers = range(start, min(start + _BATCH, count))
            accounts.insert_many({"_id": one, "cents": one, "changes": 0, "visits": 0} for one in numbers)
        before_s = total_cpu_s(cluster)
        with ThreadPoolExecutor(_WRITERS) as threads:
            writers = [threads.submit(write, accounts, count, seed, ended) for seed in range(_WRITERS)]
            try:
                runs = [migrate(cluster.address, accounts, at) for at in (count // 4, count // 2, None)]
            finally:
                ended.set()
        cluster_s = total_cpu_s(cluster) - before_s
        visits = sum((writer.result() for writer in writers), Counter[int]())
        right = sum(
            one["euros"].to_decimal() * 100 == one["_id"] and one["visits"] == visits[one["_id"]]
            for one in accounts.find({"changes": 1})
        )
    codes, cpu_s, peaks = zip(*runs, strict=True)
    print(f"zkv migrate: {sum(cpu_s):.1f} s of CPU, peak {max(peaks) / 1e6:.0f} MB; cluster: {cluster_s:.1f} s of CPU")
    return report(
        {
            "two runs were killed, and the third passed": codes == (-9, -9, 0),
            f"{right:,} of {count:,} documents were changed once, and kept {visits.total():,} updates": right == count,
        }
    )


if __name__ == "__main__":
    sys.exit(main())
