"""The CPU time a GB of a sorted load, a restore and a join: `python -m tools.growth.block_costs`.

To measure another release, run this file by its path with that release's Python. Each release restores its own backup.
The times are those of all processes, with their periodic work. A step ends when the files of the engines have
stopped changing, so a join includes the clean-up of the old replicas. A GB counts keys and values once.
"""

import argparse
import hashlib
import os
import resource
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path

import zkv
from zkv.testing import Cluster

_TEXT = b'"theme":"dark","language":"en-GB","cart":[],"roles":["customer"],'
_KEY = b"session:%032d"
_BATCH_ROWS = 1_000
_QUIET_S = 4  # a node decides every 2 s whether it frees the space of deleted rows
_STEP_S = 1_800


def value_of(number: int, size: int) -> bytes:
    """Return a value of which about a half can be compressed."""
    return hashlib.shake_128(b"%d" % number).hexdigest(size // 4).encode() + (_TEXT * (size // 100 + 1))[: size // 2]


def _cpu_ms(cluster: Cluster) -> Counter[str]:
    """Return the CPU time so far of the ended commands, and of the main thread and the others of each process."""
    used = Counter(commands=int(1_000 * sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])))
    for name in cluster.running():
        pid = cluster.pid(name)
        used[name] = _stat_ms(f"/proc/{pid}/task/{pid}/stat")
        used[f"{name} threads"] = _stat_ms(f"/proc/{pid}/stat") - used[name]
    return used


def _stat_ms(path: str) -> int:
    fields = Path(path).read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) * 1_000 // os.sysconf("SC_CLK_TCK")


def _wait_until_quiet(cluster: Cluster) -> None:
    files: set[Path] = set()
    changed_s = time.monotonic()
    while time.monotonic() - changed_s < _QUIET_S:
        time.sleep(0.2)
        found = {path for name in cluster.running() for path in cluster.folder_of(name).glob("rows/*.sst")}
        if found != files:
            files, changed_s = found, time.monotonic()


def _measure(title: str, cluster: Cluster, work: Callable[[], float]) -> None:
    """Print the cost of `work`, which returns the GB that it has moved."""
    before, began_s = _cpu_ms(cluster), time.monotonic()
    gb = work()
    work_s = time.monotonic() - began_s
    _wait_until_quiet(cluster)
    used = _cpu_ms(cluster) - before
    print(f"{title}: {used.total() / 1_000 / gb:.1f} CPU s a GB; {gb:.2f} GB in {work_s:.0f} s")
    print("   ", ", ".join(f"{name} {ms / 1_000 / gb:.1f}" for name, ms in used.items()), flush=True)


def _run(cluster: Cluster, *words: object) -> None:
    keys = {"ZKV_KEYS": str(cluster.keys)} if cluster.keys else {}
    command = [sys.executable, "-m", "zkv", *map(str, words), "--address", cluster.address, "--timeout", "120"]
    subprocess.run(command, env=os.environ | keys, check=True, stdout=subprocess.DEVNULL, timeout=_STEP_S)


def wait_for_join(cluster: Cluster, client: zkv.Client, share: float) -> float:
    """Wait until node4 has replicas of this share of the shards, and return the share that it has."""
    end_s = time.monotonic() + _STEP_S
    while time.monotonic() < end_s:
        voters = [[voter.node for voter in shard.membership.voters] for shard in client.shard_map().shards]
        moved = sum("node4" in nodes for nodes in voters)
        if moved >= int(len(voters) * share) and len(set(map(len, voters))) == 1:
            return moved / len(voters)
        time.sleep(0.5)
    raise TimeoutError(f"node4 has not got its replicas; see {cluster.data}")


def main() -> None:
    """Load a table and back it up. Restore it into a second cluster, which a fourth node then joins."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--mb", type=int, default=2_000)
    parser.add_argument("--value-bytes", type=int, default=1_000)
    parser.add_argument("--secure", action="store_true")
    parser.add_argument("--backup", type=Path, help="keeps the backup; if the file exists, the load is left out")
    parser.add_argument("--only-load", choices=["hash", "range"], help="measures only the load, into such a table")
    options = parser.parse_args()
    rows, gb = options.mb * 10**6 // (len(_KEY % 0) + options.value_bytes), options.mb / 1_000
    table = options.only_load or "default"

    def load() -> float:
        for first in range(0, rows, _BATCH_ROWS):
            numbers = range(rows)[first : first + _BATCH_ROWS]
            client.mput({_KEY % number: value_of(number, options.value_bytes) for number in numbers}, table=table)
        return float(gb)

    def restore() -> float:
        _run(cluster, "restore", backup)
        return float(gb)

    with tempfile.TemporaryDirectory() as directory:
        backup = (options.backup or Path(directory, "backup.zkv")).absolute()
        os.chdir(directory)  # so that no process imports the zkv of another release from the working directory
        print("zkv of", Path(zkv.__file__).parent)
        if not backup.exists():
            with Cluster(secure=options.secure) as cluster, cluster.client(timeout_s=120) as client:
                if options.only_load:
                    client.create_table(table, partitioner=options.only_load)
                _measure("load", cluster, load)
                if options.only_load:
                    return
                _run(cluster, "backup", backup)
        with Cluster(secure=options.secure) as cluster, cluster.client(timeout_s=120) as client:
            _measure("restore", cluster, restore)
            cluster.start("node4")
            _measure("join", cluster, lambda: gb * wait_for_join(cluster, client, 0.75))
            for number in range(0, rows, rows // 100):
                assert client.get(_KEY % number) == value_of(number, options.value_bytes)


if __name__ == "__main__":
    main()
