"""A value of 200 MiB, streamed beside the gets of another client: `python -m tools.growth.large_value`.

The first write and its read must cause no election, and must not delay the gets. Then the leader's node is killed amid
a second write, and a writer amid a third one: the key must have one whole value. Each writer and the other client are
processes of their own. Linux only.
"""

import argparse
import multiprocessing
import os
import sys
import time
from concurrent.futures import ProcessPoolExecutor
from multiprocessing.synchronize import Event
from random import Random

import zkv
from tools.criteria import report
from tools.growth.large_transaction import terms
from tools.growth.usage import usage_of
from zkv.core.client.admin import change_settings
from zkv.testing import Cluster

_MIB = 1024 * 1024
_TABLE, _KEY, _NEIGHBOUR = "files", b"value", b"value of another client"
_P99_MS_MAX = 100
_MEMORY_MB_MAX = 100
_WAIT_S = 300
_SPAWN = multiprocessing.get_context("spawn")


def blocks_of(seed: int) -> bytes:
    """Block N of a value is the MiB from offset N on. It cannot be compressed."""
    return Random(seed).randbytes(_MIB + 512)


def write(address: str, seed: int, mib: int, half: Event | None = None, *, stops: bool = False) -> str:
    """Stream a value, and return the effect. `half` is set in the middle; with `stops`, the write never goes on."""
    blocks = blocks_of(seed)
    try:
        with zkv.connect(address, timeout_s=15) as client, client.open(_KEY, "wb", table=_TABLE) as file:
            for number in range(mib):
                file.write(blocks[number : number + _MIB])
                if half is not None and number == mib // 2:
                    half.set()
                    time.sleep(_WAIT_S if stops else 0)
    except zkv.ZkvError as error:
        return error.effect
    return "done"


def stored_seed(address: str, mib: int) -> int:
    """The seed of the stored value; 0: it is not one whole value."""
    with zkv.connect(address, timeout_s=15) as client, client.open(_KEY, table=_TABLE) as file:
        candidates = {seed: blocks_of(seed) for seed in (1, 2, 3)}
        for number in range(mib):
            block = file.read(_MIB)
            candidates = {seed: one for seed, one in candidates.items() if one[number : number + _MIB] == block}
        return max(candidates, default=0) if file.size == mib * _MIB else 0


def write_and_read(address: str, mib: int) -> tuple[float, float, bool, float]:
    """The seconds of the write and of the read, whether they agree, and the peak memory."""
    began_s = time.monotonic()
    write(address, 1, mib)
    written_s = time.monotonic()
    is_equal = stored_seed(address, mib) == 1
    return written_s - began_s, time.monotonic() - written_s, is_equal, usage_of(os.getpid()).peak_bytes / 1e6


def without_faults(cluster: Cluster, client: zkv.Client, mib: int) -> dict[str, bool]:
    """Write and read the value in another process, and get a row of the same shard meanwhile."""
    with ProcessPoolExecutor(1, _SPAWN) as pool:
        pool.submit(os.getpid).result()
        before, delays_ms = terms(client), list[float]()
        work = pool.submit(write_and_read, cluster.address, mib)
        while not work.done():
            began_s = time.monotonic()
            client.get(_NEIGHBOUR, table=_TABLE)
            delays_ms.append(1_000 * (time.monotonic() - began_s))
            time.sleep(0.005)
        write_s, read_s, is_equal, memory_mb = work.result()
    after = terms(client)
    elections = sum([after.get(shard, term) - term for shard, term in before.items()])
    p99_ms = sorted(delays_ms)[int(0.99 * len(delays_ms))]
    print(f"{mib} MiB: written at {mib / write_s:.1f} MiB/s, read at {mib / read_s:.1f} MiB/s")
    return {
        "the value is read as it was written": is_equal,
        f"{elections} elections": not elections,
        f"p99 of {len(delays_ms)} other gets {p99_ms:.1f} ms, maximum {max(delays_ms):.1f} ms": p99_ms < _P99_MS_MAX,
        f"peak memory of the client {memory_mb:.0f} MB": memory_mb < _MEMORY_MB_MAX,
    }


def with_faults(cluster: Cluster, mib: int) -> dict[str, bool]:
    """Kill the leader's node amid a write, and then a writer amid another one."""
    with _SPAWN.Manager() as manager, ProcessPoolExecutor(1, _SPAWN) as pool:
        half = manager.Event()
        work = pool.submit(write, cluster.address, 2, mib, half)  # type: ignore[arg-type]  # a proxy of an event
        half.wait(_WAIT_S)
        cluster.kill(cluster.leader_of(_KEY, _TABLE))
        effect = work.result()
    seed = stored_seed(cluster.address, mib)
    stopped = _SPAWN.Event()
    writer = _SPAWN.Process(target=write, args=(cluster.address, 3, mib, stopped), kwargs={"stops": True})
    writer.start()
    stopped.wait(_WAIT_S)
    writer.kill()
    writer.join()
    allowed = {"done": (2,), "none": (1,), "unknown": (1, 2)}[effect]
    return {
        f"node killed: effect {effect}, and the key has value {seed} whole": seed in allowed,
        "writer killed: the value is unchanged": seed != 0 and stored_seed(cluster.address, mib) == seed,
    }


def main() -> int:
    """Run the benchmark. The exit code says whether all targets are met."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--mib", type=int, default=200, choices=range(4, 513), metavar="4..512")
    options = parser.parse_args()
    with Cluster() as cluster, cluster.client(timeout_s=15) as client:
        client.create_table(_TABLE, "range", delimiter="v")  # both keys stay in one shard
        client.put(_NEIGHBOUR, b"small", table=_TABLE)
        cluster.wait_until_whole()
        client.ask(change_settings(balance=False)).result()
        targets = without_faults(cluster, client, options.mib) | with_faults(cluster, options.mib)
    return report(targets)


if __name__ == "__main__":
    sys.exit(main())
