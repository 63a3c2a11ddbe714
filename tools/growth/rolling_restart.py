"""A rolling restart by the manual, under writes: `python -m tools.growth.rolling_restart`.

Each node misses 200 MB while it is down. The next process stops as soon as `zkv health --wait` succeeds. A client with
the default timeout writes all the time. No write may be refused or lost.
"""

import argparse
import os
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import zkv
from zkv.testing import Cluster

_VALUE_BYTES = 4_000
_ROWS_PER_MB = 10**6 // _VALUE_BYTES
_PAUSE_S = 0.02
_WAIT_S = 600


class Writer:
    """Writes batches, and counts those that are refused."""

    def __init__(self, client: zkv.Client) -> None:
        self.refused = 0
        self.longest_s = 0.0
        self._client = client

    def write(self, rows: dict[bytes, bytes]) -> bool:
        """Write one batch, and return whether it was acknowledged."""
        began_s = time.monotonic()
        try:
            self._client.mput(rows)
        except zkv.ZkvError as error:
            print(f"refused: {error}")
            self.refused += 1
            return False
        self.longest_s = max(self.longest_s, time.monotonic() - began_s)
        return True

    def write_until(self, stop: threading.Event) -> dict[bytes, bytes]:
        """Write small batches across the shards. Return the acknowledged rows."""
        written: dict[bytes, bytes] = {}
        while not stop.wait(_PAUSE_S):
            rows = {os.urandom(16): os.urandom(100) for _ in range(10)}
            if self.write(rows):
                written |= rows
        return written


def restart_all(cluster: Cluster, bulk: Writer, missed_mb: int) -> None:
    """Restart each process. The first node stops once more at the end, so that the last one is needed too."""
    nodes = [name for name in cluster.running() if name not in cluster.coordinators]
    steps = [(name, 0) for name in cluster.coordinators] + [(name, missed_mb) for name in nodes] + [(nodes[0], 1)]
    health = [sys.executable, "-m", "zkv", "health", "--wait", str(_WAIT_S), "--address", ",".join(cluster.addresses())]
    for name, megabytes in steps:
        cluster.terminate(name)
        for _ in range(megabytes):
            bulk.write({os.urandom(16): os.urandom(_VALUE_BYTES) for _ in range(_ROWS_PER_MB)})
        cluster.start(name)
        began_s = time.monotonic()
        subprocess.run(health, check=True)
        print(f"{name} missed {megabytes} MB; health succeeded after {time.monotonic() - began_s:.0f} s", flush=True)


def main() -> int:
    """Run the benchmark. The exit code says whether all targets are met."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--missed-mb", type=int, default=200)
    options = parser.parse_args()
    with Cluster(nodes=3, coordinators=3) as cluster, cluster.client() as client, cluster.client() as other:
        steady, bulk, stop = Writer(client), Writer(other), threading.Event()
        with ThreadPoolExecutor(1) as pool:
            writing = pool.submit(steady.write_until, stop)
            try:
                restart_all(cluster, bulk, options.missed_mb)
            finally:
                stop.set()
        written = writing.result()
        found = client.mget(list(written), timeout_s=_WAIT_S)
    refused, lost = steady.refused + bulk.refused, sum(found.get(key) != value for key, value in written.items())
    print(f"the longest small write took {steady.longest_s:.1f} s, the longest of 1 MB {bulk.longest_s:.1f} s")
    targets = {f"{refused} refused writes": not refused, f"{lost} of {len(written):,} small rows lost": not lost}
    for text, is_met in targets.items():
        print(f"{'met' if is_met else 'MISSED':7}{text}")
    return 0 if all(targets.values()) else 1


if __name__ == "__main__":
    sys.exit(main())
