"""A rolling upgrade from the last release by the manual, under writes: `python -m tools.growth.rolling_upgrade`.

Three coordinators, three nodes and two gateways of that release get 2 GB. A Python client and a MongoDB driver then
write while each process restarts with this release. No write may be refused, and each row is compared at the end.
"""

import argparse
import random
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

import pymongo

import zkv
from tests.cluster.released_cluster import GATEWAYS, LAST_RELEASE, Load, ReleasedCluster, extract_release
from zkv.testing.gateway import replica_set_uri

_WAIT_S = 600


class Batches:
    """Numbered batches of random rows. A batch follows from its number, so none stays in memory."""

    def __init__(self, client: zkv.Client, rows: int, value_bytes: int) -> None:
        self.written = 0
        self._client = client
        self._rows = rows
        self._value_bytes = value_bytes

    def write(self, count: int = 1, timeout_s: float | None = None) -> None:
        """Write the next batches. Raises ZkvError if one is refused."""
        for _ in range(count):
            self._client.mput(self._batch(self.written), timeout_s=timeout_s)
            self.written += 1

    def count_wrong(self) -> int:
        """Return the number of written batches with a lost or changed row."""
        batches = map(self._batch, range(self.written))
        return sum(self._client.mget(list(rows), timeout_s=_WAIT_S) != rows for rows in batches)

    def _batch(self, number: int) -> dict[bytes, bytes]:
        source = random.Random(f"{self._value_bytes} {number}")
        return {source.randbytes(16): source.randbytes(self._value_bytes) for _ in range(self._rows)}


def run_command(cluster: ReleasedCluster, *words: str) -> None:
    """Run a command of this release, which must succeed."""
    subprocess.run([sys.executable, "-m", "zkv", *words, "--address", ",".join(cluster.addresses())], check=True)


def upgrade_all(cluster: ReleasedCluster, bulk: Batches, missed_mb: int, loads: list[Load]) -> None:
    """Upgrade each process. Raises the first error of a write."""
    for name in (*cluster.names, *GATEWAYS):
        began_s = time.monotonic()
        cluster.terminate(name)
        bulk.write(missed_mb if name.startswith("node") else 1)
        cluster.start_upgraded(name)
        run_command(cluster, "health", "--wait", str(_WAIT_S))
        for load in loads:
            load.wait_for_progress()
        print(f"{name} is upgraded after {time.monotonic() - began_s:.0f} s", flush=True)
    run_command(cluster, "upgrade", "finish")


def main() -> int:
    """Run the upgrade. The exit code says whether all targets are met."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--mb", type=int, default=2_000)
    parser.add_argument("--missed-mb", type=int, default=20, help="written while each node is down")
    options = parser.parse_args()
    with ExitStack() as stack:
        code = extract_release(LAST_RELEASE, Path(stack.enter_context(tempfile.TemporaryDirectory())))
        cluster = stack.enter_context(ReleasedCluster(code, coordinators=3))
        bulk = Batches(stack.enter_context(cluster.client()), 250, 4_000)
        small = Batches(stack.enter_context(cluster.client()), 10, 100)
        url = replica_set_uri([cluster.gateway(name) for name in GATEWAYS])
        notes = stack.enter_context(pymongo.MongoClient[dict[str, object]](url)).upgrade.notes
        bulk.write(options.mb, _WAIT_S)
        run_command(cluster, "health", "--wait", str(_WAIT_S))
        inserts = Load(lambda: notes.insert_one({}))
        loads = [Load(small.write), inserts]
        try:
            upgrade_all(cluster, bulk, options.missed_mb, loads)
        finally:
            for load in loads:
                load.stop()
        refused = [error for load in loads for error in load.errors]
        wrong, documents = bulk.count_wrong() + small.count_wrong(), len(list(notes.find()))
    print(f"refused writes: {refused or 0}; documents: {documents:,} of {inserts.done:,}")
    print(f"batches with a lost row: {wrong} of {bulk.written:,} of 1 MB and {small.written:,} small ones")
    return 1 if refused or wrong or documents != inserts.done else 0


if __name__ == "__main__":
    sys.exit(main())
