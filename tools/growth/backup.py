"""The cost of a backup and a restore of 500 MB: `python -m tools.growth.backup`.

It fills a table on three nodes, saves it with `zkv backup`, and restores it under another name. The restored table must
have the same rows, and neither command may need much memory. CPU times and memory come from /proc, so it needs Linux.
"""

import argparse
import subprocess
import sys
import time
from collections import deque
from contextlib import suppress
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory

import zkv
from tools.criteria import report
from tools.growth.driving import command_line
from tools.growth.usage import total_cpu_s, usage_of
from zkv.testing import Cluster

_TABLE, _COPY = "saved", "restored"
_VALUE_BYTES = 1_000
_BATCH_ROWS = 500
_IN_FLIGHT = 8
_SAMPLE_S = 0.02
_MEMORY_MB_MAX = 200


def fill(client: zkv.Client, rows: int) -> int:
    """Write rows with random values, which cannot be compressed. Returns their `checksum`."""
    random, total = Random(1), 0
    pending: deque[zkv.ResultFuture[dict[bytes, int]]] = deque()
    for start in range(0, rows, _BATCH_ROWS):
        batch = {b"%d" % row: random.randbytes(_VALUE_BYTES) for row in range(start, min(start + _BATCH_ROWS, rows))}
        total += sum(map(hash, batch.items()))
        pending.append(client.ask(zkv.requests.mput(batch, table=_TABLE)))
        if len(pending) == _IN_FLIGHT:
            pending.popleft().result()
    for future in pending:
        future.result()
    return total


def checksum(client: zkv.Client, table: str) -> int:
    """A checksum of the table's rows that does not depend on their order."""
    return sum(hash((key, value)) for key, value in client.scan(table=table))


def measure(cluster: Cluster, name: str, *arguments: str) -> dict[str, bool]:
    """Run the command `zkv NAME`, print its times, and return its target for memory."""
    command = command_line(cluster, name, *arguments)
    began_s, nodes_before_s = time.monotonic(), total_cpu_s(cluster, "node")
    command_s = memory_mb = 0.0
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
        while process.poll() is None:
            with suppress(KeyError, OSError):  # a process that has just exited reports no memory
                used = usage_of(process.pid)
                command_s, memory_mb = used.cpu_s, used.peak_bytes / 1e6
            time.sleep(_SAMPLE_S)
    if process.returncode:
        raise subprocess.CalledProcessError(process.returncode, command)
    took_s, nodes_s = time.monotonic() - began_s, total_cpu_s(cluster, "node") - nodes_before_s
    print(f"{name}: {took_s:.1f} s; CPU time {command_s:.1f} s in the command, {nodes_s:.1f} s in the nodes")
    return {f"peak memory of the {name} {memory_mb:.0f} MB": memory_mb < _MEMORY_MB_MAX}


def main() -> int:
    """Run the benchmark. The exit code says whether all targets are met."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rows", type=int, default=500_000, help=f"each has {_VALUE_BYTES} bytes")
    options = parser.parse_args()
    with Cluster() as cluster, cluster.client(timeout_s=30) as client, TemporaryDirectory() as directory:
        client.create_table(_TABLE)
        written = fill(client, options.rows)
        cluster.wait_until_whole()
        file = Path(directory, "backup.zkv")
        targets = measure(cluster, "backup", str(file), "--table", _TABLE)
        print(f"{options.rows} rows in a file of {file.stat().st_size / 10**6:.0f} MB")
        targets |= measure(cluster, "restore", str(file), "--table", _TABLE, "--as", _COPY)
        targets["the restored rows are those that were written"] = checksum(client, _COPY) == written
    return report(targets)


if __name__ == "__main__":
    sys.exit(main())
