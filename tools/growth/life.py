"""The ordinary life of a cluster that holds gigabytes: `python -m tools.growth.life DIRECTORY`.

Rows are sessions as JSON, of about 1 KB, under random keys in the table `default`; one in ten has a TTL of 30 days. A
probe reads and writes all the time. Each step prints its result, what the nodes used, and what the probe saw. The last
line has all results as JSON. Without the step `load`, DIRECTORY must hold the data of an earlier run. Linux only.
"""

import argparse
import asyncio
import hashlib
import json
import multiprocessing
import os
import random
import shutil
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import Any

import zkv
from tools.growth.driving import command_line, repeating
from tools.growth.usage import Usage, disk_bytes, total_cpu_s, usage_by_pid
from zkv.testing import Cluster

_STEPS = "empty,load,settle,idle,gets,puts,kill,absence,restart,join,backup,restore"
_WAIT_S = 900
_BATCH_ROWS = 4_000
_PADDING = b'"theme":"dark","language":"en-GB","cart":[],"roles":["customer"],' * 8

Result = dict[str, Any]


def key(number: int) -> bytes:
    """The key of a row."""
    return b"session:" + hashlib.md5(b"%d" % number).hexdigest().encode()


def value(number: int) -> bytes:
    """The value of a row. About half of it can be compressed."""
    return b'{%s"token":"%s"}' % (_PADDING, hashlib.shake_128(b"%d" % number).hexdigest(220).encode())


def probe(addresses: list[str], path: Path, parent: int) -> None:
    """Make one get and one put, 20 times a second, with the default timeout, and write a line for each."""
    with zkv.connect(*addresses) as client, path.open("w", buffering=1) as log:
        calls: list[Callable[[str], object]] = [client.get, partial(client.put, value="x")]
        while os.getppid() == parent:
            for call in calls:
                began, error = time.time(), ""
                try:
                    call(f"probe:{random.randrange(100_000)}")
                except zkv.ZkvError as failure:
                    error = type(failure).__name__
                print(json.dumps([began, time.time() - began, error]), file=log)
            time.sleep(0.05)


class Life:
    """Has a method for each step. `scale` shortens the steps that have a fixed duration or a fixed number of writes."""

    def __init__(self, cluster: Cluster, home: Path, rows: int, scale: float) -> None:
        self._cluster = cluster
        self._home = home
        self._rows = rows
        self._scale = scale

    def run(self, step: str) -> Result:
        """Run a step, and add what the nodes used and what the probe saw."""
        elections = self._figure("elections")
        began, before = time.time(), usage_by_pid(self._cluster, "node")
        result: Result = getattr(self, step)()
        used = [(before.get(pid, Usage()), now) for pid, now in usage_by_pid(self._cluster, "node").items()]
        lines = (self._home / "probe").read_text().splitlines()[:-1]
        seen = [row for row in map(json.loads, lines) if row[0] + row[1] >= began]
        times = sorted(row[1] for row in seen) or [0]
        beside_cache = self._figure("memory_bytes") - self._figure("block_cache_used_bytes")
        return result | {
            "s": round(time.time() - began),
            "cpu_s": round(sum(now.cpu_s - then.cpu_s for then, now in used)),
            "written_MB": sum(now.written_bytes - then.written_bytes for then, now in used) >> 20,
            "peak_MB": max(now.peak_bytes for _, now in used) >> 20,
            "beside_cache_MB": max(beside_cache.values()) >> 20,
            "elections": (self._figure("elections") - elections).total(),
            "probe_ms": {share: round(1000 * times[int(share * (len(times) - 1))], 1) for share in (0.5, 0.99, 1)},
            "probe_errors": sum(bool(row[2]) for row in seen),
            "died": self._cluster.died(),
        }

    def load(self) -> Result:
        """One client writes all rows in batches. Each batch must succeed."""
        rates, tenth = [], self._rows // 10
        with self._cluster.client(timeout_s=30) as client:
            for end in range(tenth, self._rows + 1, tenth):
                began = time.time()
                for count, first in enumerate(range(end - tenth, end, _BATCH_ROWS)):
                    rows = {key(n): value(n) for n in range(first, min(first + _BATCH_ROWS, end))}
                    client.mput(rows, ttl_s=None if count % 10 else 30 * 86_400)
                rates.append(round(tenth / (time.time() - began)))
                print(f"  {end:,} rows: {rates[-1]:,} a second, {self._size_mb('node1')} MB, {self._shards()}")
        return {"rows_a_second": rates}

    def idle(self) -> Result:
        """Only the probe runs. Before the load, this shows what the probe costs."""
        cores, seconds = [], 20 * self._scale
        for _ in range(4):
            before = total_cpu_s(self._cluster, "node")
            time.sleep(seconds)
            cores.append(round((total_cpu_s(self._cluster, "node") - before) / seconds, 2))
        return {"cores_beside_the_probe": cores}

    empty = idle

    def settle(self) -> Result:
        """Replicas catch up, and then compactions get 30 s for each million rows."""
        result = self._catch_up()
        time.sleep(30 * self._scale * self._rows / 1e6)
        return result

    def gets(self) -> Result:
        """64 callers read and check random rows."""

        async def checked(client: zkv.AsyncClient, number: int) -> None:
            assert await client.get(key(number)) == value(number), f"row {number} is wrong"

        return asyncio.run(self._repeat(checked))

    def puts(self) -> Result:
        """64 callers overwrite random rows."""
        return asyncio.run(self._repeat(lambda client, number: client.put(key(number), value(number))))

    def kill(self) -> Result:
        """A node that leads is killed, and starts again after 10 s."""
        name = self._cluster.leader_of(key(1))
        self._cluster.kill(name)
        time.sleep(10 * self._scale)
        self._cluster.start(name)
        return self._catch_up()

    def absence(self) -> Result:
        """A node is down while 200 MB are written. Then 200 rows a second are written until it has caught up."""
        with self._cluster.client(timeout_s=30) as client:

            def write(count: int) -> None:
                client.mput({key(n): value(n) for n in random.sample(range(self._rows), count)})

            self._cluster.terminate("node3")
            began = time.time()
            for _ in range(round(100 * self._scale)):
                write(2_000)
            result = {"writes_s": round(time.time() - began)}
            self._cluster.start("node3")
            with repeating(lambda _: write(100), 0.5):
                result |= self._catch_up()
        return result | {"it_received_MB": self._figure("received_bytes")[self._cluster.pid("node3")] >> 20}

    def restart(self) -> Result:
        """All processes are killed and start again."""
        names = self._cluster.running()
        for name in names:
            self._cluster.kill(name)
        self._cluster.start(*names)
        return self._catch_up() | self.idle()

    def join(self) -> Result:
        """A fourth node starts, and gets nine tenths of its fair share of the replicas."""
        self._cluster.start("node4")
        deadline = time.time() + _WAIT_S
        while (shards := self._shards())["node4"] < 0.9 * shards.total() / 4:
            assert time.time() < deadline, f"the replicas are not balanced: {shards}"
            time.sleep(1)
        return {"shards": dict(shards), "MB": {name: self._size_mb(name) for name in shards}}

    def backup(self) -> Result:
        """`zkv backup` writes a file."""
        _command(self._cluster, "backup", self._home / "backup.zkv")
        return {"MB": (self._home / "backup.zkv").stat().st_size >> 20}

    def restore(self) -> Result:
        """`zkv restore` fills a second cluster, in which a sample of the rows is then checked."""
        with Cluster(nodes=3, data=self._home / "restored") as other, other.client(timeout_s=30) as client:
            _command(other, "restore", self._home / "backup.zkv")
            sample = {key(n): value(n) for n in random.sample(range(self._rows), 2_000)}
            assert client.mget(list(sample)) == sample, "restored rows are wrong"
        shutil.rmtree(self._home / "restored")
        return {}

    async def _repeat(self, call: Callable[[zkv.AsyncClient, int], Awaitable[object]]) -> Result:
        counts, seconds = Counter[str](), 30 * self._scale
        end = time.time() + seconds

        async def caller(client: zkv.AsyncClient) -> None:
            while time.time() < end:
                try:
                    await call(client, random.randrange(self._rows))
                    counts["done"] += 1
                except zkv.ZkvError:
                    counts["errors"] += 1

        async with await zkv.connect_async(*self._cluster.addresses()) as client:
            await asyncio.gather(*(caller(client) for _ in range(64)))
        return {"a_second": round(counts["done"] / seconds), "errors": counts["errors"]}

    def _catch_up(self) -> Result:
        """Return the seconds until `zkv health` succeeds, and until all replicas have caught up."""
        began = time.time()
        _command(self._cluster, "health", "--wait", _WAIT_S)
        healthy_s = round(time.time() - began)
        self._cluster.wait_until_whole(within_s=_WAIT_S, lag_max=20)
        return {"healthy_after_s": healthy_s, "caught_up_after_s": round(time.time() - began)}

    def _figure(self, name: str) -> Counter[int]:
        """Return one number of each node's status, by pid."""
        with self._cluster.client() as client:
            statuses: list[Any] = list(client.status(timeout_s=10).values())
        return Counter({status["pid"]: status[name] for status in statuses if status and status["role"] == "node"})

    def _shards(self) -> Counter[str]:
        """Return the number of voters on each node."""
        with self._cluster.client(timeout_s=30) as client:
            return Counter(voter.node for shard in client.shard_map().shards for voter in shard.membership.voters)

    def _size_mb(self, name: str) -> int:
        return disk_bytes(self._cluster.folder_of(name)) >> 20


def _command(cluster: Cluster, *words: object) -> None:
    line = command_line(cluster, *words)
    done = subprocess.run(line, capture_output=True, text=True, timeout=2 * _WAIT_S, check=False)
    assert not done.returncode, f"zkv {words[0]}: {done.stdout}{done.stderr}"


def main() -> int:
    """Run the steps. The exit code is 1 if a process has died, or if a request has failed outside of `restart`."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("directory", type=Path)
    parser.add_argument("--rows", type=int, default=10_000_000, help="a multiple of 10, at least 2,000")
    parser.add_argument("--steps", default=_STEPS)
    parser.add_argument("--scale", type=float, default=1.0, help="a factor for the fixed durations of steps")
    options = parser.parse_args()
    home, results = options.directory.resolve(), dict[str, Result]()
    with Cluster(nodes=4 if (home / "data/node4").exists() else 3, data=home / "data") as cluster:
        print(cluster.address)
        (home / "probe").touch()
        arguments = (cluster.addresses(), home / "probe", os.getpid())
        watcher = multiprocessing.get_context("spawn").Process(target=probe, args=arguments, daemon=True)
        watcher.start()
        life = Life(cluster, home, options.rows, options.scale)
        for step in options.steps.split(","):
            results[step] = life.run(step)
            print(step, results[step], flush=True)
        watcher.kill()
    print(json.dumps(results))
    errors = sum(
        result["probe_errors"] + result.get("errors", 0) for step, result in results.items() if step != "restart"
    )
    return 1 if errors or any(result["died"] for result in results.values()) else 0


if __name__ == "__main__":
    sys.exit(main())
