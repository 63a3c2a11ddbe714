"""Restores and joins on RocksDB lose no row under faults: `python -m tools.growth.block_chaos`.

Each round restores a backup with TTLs, large values and Redis keys into a new cluster, which a fourth node then joins.
Meanwhile nodes are killed, leaders are paused, disks are full, and bits flip in the files of one node. After each of
the two steps, all rows are compared and `zkv verify` must pass. The disks are in memory, in a private mount namespace.
"""

import os
import shutil
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from random import Random
from typing import Annotated

import redis

import zkv
from tools.growth import life
from tools.harness import Bench, benchmark
from tools.harness.loads import repeating
from zkv.lab.chaos import isolation
from zkv.testing import Cluster
from zkv.testing.cluster import Place

_NODES = ("node1", "node2", "node3", "node4")
_DISK = "size=17g"  # a smaller disk gets no ingested files
_TTL_S = 86_400
_LARGE = {b"large%d" % number: Random(number).randbytes(3_000_000) for number in range(2)}
_FIELDS = {b"%d" % number: life.value(number)[-100:] for number in range(3_000)}
_FAULT_S = 2
_ATTEMPTS = 10
_REPLACE = ("--replace", "--yes")
_PATIENT = ("--timeout", 120)


def _batch(number: int) -> dict[bytes, bytes]:
    return {b"%d" % row: life.value(row) for row in range(1_000 * number, 1_000 * (number + 1))}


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


def _restores(bench: Bench, cluster: Cluster, backup: Path, options: Sequence[str]) -> bool:
    """Whether the restore succeeds. A full disk beside a lagging node can stop it, and it is then repeated."""
    for _ in range(_ATTEMPTS):
        ended = bench.run(cluster, "restore", backup, *options, *_PATIENT, check=False)
        bench.log(ended.messages)
        if ended.code == 0 or "disk full" not in ended.messages:
            return ended.code == 0
        options = _REPLACE
    return False


def _verifies(bench: Bench, cluster: Cluster) -> bool:
    """Whether `zkv verify` passes. It is repeated, because its reads can find a flipped bit, which begins a repair."""
    for _ in range(_ATTEMPTS):
        cluster.wait_until_whole(within_s=180)
        if bench.run(cluster, "verify", *_PATIENT, check=False).code == 0:
            return True
    return False


def _run_round(bench: Bench, backup: Path, mb: int, seed: int) -> None:
    """Restore and join under faults. An even seed restores into staged tables."""
    rng, engines = Random(seed), {node: ["--engine", "rocksdb"] for node in _NODES}
    cluster = bench.cluster(options=engines, places=bench.enter(_disks(backup.parent)))
    client = bench.client(cluster, 120)

    def check(name: str, nodes: tuple[str, ...], work: Callable[[], object]) -> None:
        faults, title = Faults(cluster, nodes, rng), f"seed {seed}, {name}"
        with repeating(faults.step, _FAULT_S):
            has_ended = work()
        bench.holds(f"{title}: it has ended under {dict(faults.counts)}", has_ended)
        bench.none(f"{title}: processes that have died", cluster.died())
        cluster.wait_until_whole(within_s=180)
        bench.holds(f"{title}: no row is lost or wrong", _has_all_rows(cluster, client, mb))
        bench.holds(f"{title}: `zkv verify` passes", _verifies(bench, cluster))

    check("restore", _NODES[:3], lambda: _restores(bench, cluster, backup, () if seed % 2 else _REPLACE))
    cluster.start("node4")
    check("join", _NODES, lambda: life.wait_for_join(client, 1 / 6))


@benchmark
def measure(bench: Bench, mb: int = 200, seeds: Annotated[Sequence[int], "one for each round"] = (1, 2)) -> None:
    """Make the backup, and run the rounds."""
    if reason := isolation.enter():
        sys.exit(reason)
    backup = bench.directory() / "backup.zkv"
    with bench.scope():
        client = bench.client(cluster := bench.cluster(), 120)
        _fill(cluster, client, mb)
        assert _has_all_rows(cluster, client, mb)
        bench.run(cluster, "backup", backup, *_PATIENT)
    for seed in seeds:
        with bench.scope():
            _run_round(bench, backup, mb, seed)
