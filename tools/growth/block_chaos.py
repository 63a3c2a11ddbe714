"""Restores and joins on RocksDB lose no row under faults: `python -m tools.growth.block_chaos`. Linux only.

Each round restores a backup with TTLs, large values and Redis keys into a new cluster, which a fourth node then joins.
Meanwhile nodes are killed, leaders are paused, disks are full, and bits flip in the files of one node. After each of
the two steps, all rows are compared and `zkv verify` must pass. The disks are in memory, in a private mount namespace.
"""

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from random import Random

import redis

import zkv
from tools.criteria import report
from tools.growth.block_costs import value_of, wait_for_join
from tools.growth.driving import command_line, repeating
from zkv.lab.chaos import isolation
from zkv.testing import Cluster
from zkv.testing.cluster import Place

_NODES = ("node1", "node2", "node3", "node4")
_DISK = "size=17g"  # a smaller disk gets no ingested files
_TTL_S = 86_400
_LARGE = {b"large%d" % number: Random(number).randbytes(3_000_000) for number in range(2)}
_FIELDS = {b"%d" % number: value_of(number, 100) for number in range(3_000)}
_FAULT_S = 2
_ATTEMPTS = 10
_REPLACE = ("--replace", "--yes")


def _batch(number: int) -> dict[bytes, bytes]:
    return {b"%d" % row: value_of(row, 1_000) for row in range(1_000 * number, 1_000 * (number + 1))}


def _fill(cluster: Cluster, client: zkv.Client, mb: int) -> None:
    for number in range(mb):
        client.mput(_batch(number), ttl_s=_TTL_S if number % 2 else None)
    for key, value in _LARGE.items():
        client.put(key, value)
    with redis.Redis.from_url(cluster.redis_url) as keys:
        keys.mset(_FIELDS)
        keys.hset("hash", mapping=dict(_FIELDS.items()))


def _has_all_rows(cluster: Cluster, client: zkv.Client, mb: int) -> bool:
    checks = [client.get(key) == value for key, value in _LARGE.items()]
    for number in range(mb):
        rows = _batch(number)
        first = client.get_entry(min(rows))
        checks += [client.mget(list(rows)) == rows, bool(first and first.ttl_s) == bool(number % 2)]
    with redis.Redis.from_url(cluster.redis_url, socket_timeout=60) as keys:
        checks += [keys.dbsize() == len(_FIELDS) + 1, keys.hlen("hash") == len(_FIELDS)]
        checks += [keys.hgetall("hash") == _FIELDS, keys.mget(list(_FIELDS)) == list(_FIELDS.values())]
    return all(checks)


class Faults:
    """Injects one fault at a time. Bits flip only at one node, so that each row keeps sound copies."""

    def __init__(self, cluster: Cluster, nodes: tuple[str, ...], rng: Random) -> None:
        self.counts: Counter[str] = Counter()
        self._cluster = cluster
        self._nodes = nodes
        self._rng = rng
        self._damaged = rng.choice(nodes[-2:])
        self._kinds = rng.sample([self.kill, self.pause, self.full_disk], 3)

    def step(self, number: int) -> None:
        """Flip a bit in every third step, and inject the next other fault. The newest node gets most of them."""
        if number % len(self._kinds) == 0 or not self.counts["flip"]:
            self.flip()
        fault = self._kinds[number % len(self._kinds)]
        fault(self._rng.choice([*self._nodes, self._nodes[-1]]))
        self.counts[fault.__name__] += 1

    def kill(self, node: str) -> None:
        """Kill the node and start it again."""
        self._cluster.kill(node)
        self._cluster.start(node)

    def pause(self, node: str) -> None:
        """Suspend the node for longer than the election timeout, so that its shards get new leaders."""
        self._cluster.pause(node)
        time.sleep(_FAULT_S)
        self._cluster.resume(node)

    def full_disk(self, node: str) -> None:
        """Shrink the node's disk to what it uses, for a while."""
        disk = str(self._cluster.folder_of(node).parent)
        self._cluster.pause(node)
        isolation.run("mount", "-o", f"remount,size={shutil.disk_usage(disk).used + 2**20}", disk)
        self._cluster.resume(node)
        time.sleep(_FAULT_S)
        isolation.run("mount", "-o", f"remount,{_DISK}", disk)

    def flip(self) -> None:
        """Flip a bit among the rows of the newest large file, which RocksDB may not have ingested yet."""
        with suppress(FileNotFoundError):
            paths = self._cluster.folder_of(self._damaged).glob("rows/**/*.sst")
            if large := [path for path in paths if path.stat().st_size > 200_000]:
                with max(large, key=os.path.getmtime).open("r+b") as file:
                    at = self._rng.randrange(50_000, 150_000)
                    os.pwrite(file.fileno(), bytes([os.pread(file.fileno(), 1, at)[0] ^ 1]), at)
                self.counts["flip"] += 1


@contextmanager
def _disks(home: Path) -> Iterator[dict[str, Place]]:
    with ExitStack() as mounts:
        for node in _NODES:
            (home / node).mkdir(exist_ok=True)
            isolation.run("mount", "-t", "tmpfs", "-o", _DISK, "zkv-chaos", str(home / node))
            mounts.callback(isolation.run, "umount", "--lazy", str(home / node))
        yield {node: Place(folder=home / node / "data") for node in _NODES}


def _succeeds(cluster: Cluster, *words: object) -> bool:
    return subprocess.run(command_line(cluster, *words, "--timeout", 120), check=False).returncode == 0


def _restores(cluster: Cluster, backup: Path, options: Sequence[str]) -> bool:
    """Whether the restore succeeds. A full disk beside a lagging node can stop it, and it is then repeated."""
    for _ in range(_ATTEMPTS):
        words = command_line(cluster, "restore", backup, *options, "--timeout", 120)
        ended = subprocess.run(words, stderr=subprocess.PIPE, text=True, check=False)
        print(ended.stderr, end="", flush=True)
        if ended.returncode == 0 or "disk full" not in ended.stderr:
            return ended.returncode == 0
        options = _REPLACE
    return False


def _verifies(cluster: Cluster) -> bool:
    """Whether `zkv verify` passes. It is repeated, because its reads can find a flipped bit, which begins a repair."""
    for _ in range(_ATTEMPTS):
        cluster.wait_until_whole(within_s=180)
        if _succeeds(cluster, "verify"):
            return True
    return False


def run_round(backup: Path, mb: int, seed: int) -> dict[str, bool]:
    """Restore and join under faults, and return the results. An even seed restores into staged tables."""
    results: dict[str, bool] = {}
    rng, engines = Random(seed), {node: ["--engine", "rocksdb"] for node in _NODES}

    def check(name: str, nodes: tuple[str, ...], work: Callable[[], object]) -> None:
        faults = Faults(cluster, nodes, rng)
        with repeating(faults.step, _FAULT_S):
            has_ended = bool(work())
        title = f"seed {seed}, {name}"
        print(title, dict(faults.counts), flush=True)
        results[f"{title}: it has ended, and no process has died"] = has_ended and not cluster.died()
        cluster.wait_until_whole(within_s=180)
        results[f"{title}: no row is lost or wrong"] = _has_all_rows(cluster, client, mb)
        results[f"{title}: `zkv verify` passes"] = _verifies(cluster)

    with (
        _disks(backup.parent) as places,
        Cluster(options=engines, places=places) as cluster,
        cluster.client(timeout_s=120) as client,
    ):
        check("restore", _NODES[:3], lambda: _restores(cluster, backup, () if seed % 2 else _REPLACE))
        cluster.start("node4")
        check("join", _NODES, lambda: wait_for_join(cluster, client, 0.5))
    return results


def main() -> int:
    """Run the rounds. The exit code says whether all targets are met."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--mb", type=int, default=200)
    parser.add_argument("--seeds", type=int, nargs="+", default=[1, 2], help="one for each round")
    options = parser.parse_args()
    if reason := isolation.enter():
        parser.error(reason)
    results: dict[str, bool] = {}
    with tempfile.TemporaryDirectory() as directory:
        backup = Path(directory, "backup.zkv")
        with Cluster(nodes=3) as cluster, cluster.client(timeout_s=120) as client:
            _fill(cluster, client, options.mb)
            assert _has_all_rows(cluster, client, options.mb)
            assert _succeeds(cluster, "backup", backup)
        for seed in options.seeds:
            results |= run_round(backup, options.mb, seed)
    return report(results)


if __name__ == "__main__":
    sys.exit(main())
