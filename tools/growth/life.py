"""The ordinary life of a cluster that holds gigabytes: `python -m tools.growth.life DIRECTORY`.

Rows are sessions as JSON, of about 1 KB, under random keys in the table `default`; one in ten has a TTL of 30 days. A
probe reads and writes all the time. Each step prints its result, what the nodes used, and what the probe saw.
Without the step `load`, DIRECTORY must hold the data of an earlier run. No process may die, and no request may fail
outside of `restart`.
"""

import asyncio
import hashlib
import random
import shutil
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from itertools import batched
from pathlib import Path
from typing import Annotated

import zkv
from tools.harness import Bench, Figures, benchmark
from tools.harness.loads import Probe, rate_of, repeating
from tools.harness.usage import (
    Usage,
    cores_of,
    disk_bytes,
    node_statuses,
    total_cpu_s,
    usage_by_pid,
)
from zkv.testing import Cluster

_STEPS = ("empty", "load", "settle", "idle", "gets", "puts", "kill", "absence", "restart", "join", "backup", "restore")
_WAIT_S = 900
_BATCH_ROWS = 4_000
_COMMAND_MB_MAX = 200
_PADDING = b'"theme":"dark","language":"en-GB","cart":[],"roles":["customer"],' * 8


def key(number: int) -> bytes:
    """The key of a row."""
    return b"session:" + hashlib.md5(b"%d" % number).hexdigest().encode()


def value(number: int) -> bytes:
    """The value of a row. About half of it can be compressed."""
    return b'{%s"token":"%s"}' % (_PADDING, hashlib.shake_128(b"%d" % number).hexdigest(220).encode())


def _probe_get(client: zkv.Client, _: int) -> object:
    return client.get(f"probe:{random.randrange(100_000)}")


def _probe_put(client: zkv.Client, _: int) -> object:
    return client.put(f"probe:{random.randrange(100_000)}", "x")


def wait_for_join(client: zkv.Client, share: float) -> Counter[str]:
    """Wait until node4 has this share of all replicas. Return the number of replicas on each node."""
    end_s = time.monotonic() + _WAIT_S
    while True:
        voters = [shard.membership.voters for shard in client.shard_map().shards]
        held = Counter(str(voter.node) for own in voters for voter in own)
        if held["node4"] >= int(share * held.total()) and len(set(map(len, voters))) == 1:
            return held
        assert time.monotonic() < end_s, f"the replicas are not balanced: {held}"
        time.sleep(0.5)


class Life:
    """Has a method for each step. `scale` shortens the steps that have a fixed duration or a fixed number of writes."""

    def __init__(self, bench: Bench, home: Path, rows: int, scale: float) -> None:
        self._bench = bench
        self._cluster = bench.cluster(4 if (home / "data/node4").exists() else 3, data=home / "data")
        self._client = bench.client(self._cluster, 30)
        self._probe = bench.process(Probe, self._cluster.addresses(), [_probe_get, _probe_put], 0.05)
        self._home = home
        self._rows = rows
        self._scale = scale

    def run(self, step: str) -> None:
        """Run a step, and record what the nodes used and what the probe saw."""
        self._probe.call(Probe.take)
        elections = self._figure("elections")
        began, before = time.time(), usage_by_pid(self._cluster, "node")
        result: Figures = getattr(self, step)()
        used = [(before.get(pid, Usage()), now) for pid, now in usage_by_pid(self._cluster, "node").items()]
        beside_cache = self._figure("memory_bytes") - self._figure("block_cache_used_bytes")
        probe = {f"probe_{name}": figure for name, figure in self._probe.call(Probe.take).items()}
        of_nodes = {
            "cpu_s": sum(now.cpu_s - then.cpu_s for then, now in used),
            "written_MB": sum(now.written_bytes - then.written_bytes for then, now in used) >> 20,
            "peak_MB": max(now.peak_bytes for _, now in used) >> 20,
            "beside_cache_MB": max(beside_cache.values()) >> 20,
            "elections": (self._figure("elections") - elections).total(),
        }
        self._bench.record(step, {"s": time.time() - began} | result | of_nodes | probe)
        self._bench.none(f"{step}: processes that have died", self._cluster.died())
        if step != "restart":
            self._bench.at_most(f"{step}: failed requests", probe["probe_errors"] + result.get("errors", 0), 0)

    def load(self) -> Figures:
        """One client writes all rows in batches. Each batch must succeed."""
        rates, tenth = [], self._rows // 10
        for first in range(0, self._rows, tenth):
            began = time.time()
            for count, numbers in enumerate(batched(range(first, first + tenth), _BATCH_ROWS, strict=False)):
                self._client.mput({key(n): value(n) for n in numbers}, ttl_s=None if count % 10 else 30 * 86_400)
            rates.append(round(tenth / (time.time() - began)))
            self._bench.log(f"{first + tenth:,} rows: {rates[-1]:,} a second, {self._size_mb('node1')} MB")
        return {"rows_a_second": rates}

    def idle(self) -> Figures:
        """Only the probe runs. Before the load, this shows what the probe costs."""
        cpu_s = partial(total_cpu_s, self._cluster, "node")
        return {"cores_beside_the_probe": [round(cores_of(cpu_s, 20 * self._scale), 2) for _ in range(4)]}

    empty = idle

    def settle(self) -> Figures:
        """Replicas catch up, and then compactions get 30 s for each million rows."""
        result = self._catch_up()
        time.sleep(30 * self._scale * self._rows / 1e6)
        return result

    def gets(self) -> Figures:
        """64 callers read and check random rows."""

        async def checked(client: zkv.AsyncClient, number: int) -> None:
            assert await client.get(key(number)) == value(number), f"row {number} is wrong"

        return asyncio.run(self._repeat(checked))

    def puts(self) -> Figures:
        """64 callers overwrite random rows."""
        return asyncio.run(self._repeat(lambda client, number: client.put(key(number), value(number))))

    def kill(self) -> Figures:
        """A node that leads is killed, and starts again after 10 s."""
        name = self._cluster.leader_of(key(1))
        self._cluster.kill(name)
        time.sleep(10 * self._scale)
        self._cluster.start(name)
        return self._catch_up()

    def absence(self) -> Figures:
        """A node is down while 200 MB are written. Then 200 rows a second are written until it has caught up."""

        def write(count: int) -> None:
            self._client.mput({key(n): value(n) for n in random.sample(range(self._rows), count)})

        self._cluster.terminate("node3")
        began = time.time()
        for _ in range(round(100 * self._scale)):
            write(2_000)
        result = {"writes_s": round(time.time() - began)}
        self._cluster.start("node3")
        with repeating(lambda _: write(100), 0.5):
            result |= self._catch_up()
        return result | {"it_received_MB": self._figure("received_bytes")[self._cluster.pid("node3")] >> 20}

    def restart(self) -> Figures:
        """All processes are killed and start again."""
        names = self._cluster.running()
        for name in names:
            self._cluster.kill(name)
        self._cluster.start(*names)
        return self._catch_up() | self.idle()

    def join(self) -> Figures:
        """A fourth node starts, and gets nine tenths of its fair share of the replicas."""
        self._cluster.start("node4")
        shards = wait_for_join(self._client, 0.9 / 4)
        return {"shards": dict(shards), "MB": {name: self._size_mb(name) for name in shards}}

    def backup(self) -> Figures:
        """`zkv backup` writes a file."""
        used = self._run_lean(self._cluster, "backup")
        return used | {"MB": (self._home / "backup.zkv").stat().st_size >> 20}

    def restore(self) -> Figures:
        """`zkv restore` fills a second cluster, whose rows are then compared."""
        with self._bench.scope():
            other = self._bench.cluster(data=self._home / "restored")
            used = self._run_lean(other, "restore") | {"second_cluster_cpu_s": total_cpu_s(other)}
            began_s, client = time.monotonic(), self._bench.client(other)
            restored = sum(hash((name, row)) for name, row in client.scan(prefix="session:"))
            written = sum(hash((key(n), value(n))) for n in range(self._rows))
            used["comparison_s"] = time.monotonic() - began_s
        self._bench.holds("the restored rows are those that were written", restored == written)
        shutil.rmtree(self._home / "restored")
        return used

    def _run_lean(self, cluster: Cluster, command: str) -> Figures:
        """Run a command on the file of the backup. Its memory must not follow the size of that file."""
        used = self._bench.run(cluster, command, self._home / "backup.zkv").figures
        self._bench.at_most(f"peak MB of the {command}", used["command_mb"], _COMMAND_MB_MAX)
        return {"command_s": used.pop("s")} | used

    async def _repeat(self, call: Callable[[zkv.AsyncClient, int], Awaitable[object]]) -> Figures:
        errors: list[zkv.ZkvError] = []

        async def attempt(_: int) -> None:
            try:
                await call(client, random.randrange(self._rows))
            except zkv.ZkvError as error:
                errors.append(error)

        async with await zkv.connect_async(*self._cluster.addresses()) as client:
            return {"a_second": await rate_of(64, attempt, 30 * self._scale), "errors": len(errors)}

    def _catch_up(self) -> Figures:
        """Return the seconds until `zkv health` succeeds, and until all replicas have caught up."""
        began = time.time()
        self._bench.run(self._cluster, "health", "--wait", _WAIT_S)
        healthy_s = round(time.time() - began)
        self._cluster.wait_until_whole(within_s=_WAIT_S, lag_max=20)
        return {"healthy_after_s": healthy_s, "caught_up_after_s": round(time.time() - began)}

    def _figure(self, name: str) -> Counter[int]:
        """Return one number of each node's status, by pid."""
        return Counter({status["pid"]: status[name] for status in node_statuses(self._client)})

    def _size_mb(self, name: str) -> int:
        return disk_bytes(self._cluster.folder_of(name)) >> 20


@benchmark
def measure(
    bench: Bench,
    directory: Path,
    rows: Annotated[int, range(2_000, 10**12, 10)] = 10_000_000,
    steps: Annotated[Sequence[str], _STEPS] = _STEPS,
    scale: Annotated[float, "a factor for the fixed durations of steps"] = 1.0,
) -> None:
    """Run the steps."""
    life = Life(bench, directory.resolve(), rows, scale)
    for step in steps:
        life.run(step)
