"""A value of 200 MiB, streamed beside the gets of another client: `python -m tools.growth.large_value`.

The first write and its read must cause no election, and must not delay the gets. Then the leader's node is killed amid
a second write, and a writer amid a third one: the key must have one whole value. Each writer and the other client are
processes of their own.
"""

import time
from random import Random
from typing import Annotated

import zkv
from tools.growth.bystander import beside_gets
from tools.harness import Bench, benchmark
from tools.harness.usage import (
    usage_of,
)

_MIB = 1024 * 1024
_TABLE, _KEY, _NEIGHBOUR = "files", b"value", b"value of another client"
_MEMORY_MB_MAX = 100


def blocks_of(seed: int) -> bytes:
    """Block N of a value is the MiB from offset N on. It cannot be compressed."""
    return Random(seed).randbytes(_MIB + 512)


class _Writer:
    """A client in a process of its own, which streams a value in two halves."""

    def __init__(self, bench: Bench, address: str, mib: int) -> None:
        self._client, self._mib = bench.enter(zkv.connect(address, timeout_s=15)), mib

    def begin(self, seed: int) -> None:
        self._file, self._blocks = self._client.open(_KEY, "wb", table=_TABLE), blocks_of(seed)
        self._write(range(self._mib // 2))

    def finish(self) -> str:
        """Return the effect of the whole write."""
        try:
            with self._file:
                self._write(range(self._mib // 2, self._mib))
        except zkv.ZkvError as error:
            return error.effect
        return "done"

    def stored_seed(self) -> int:
        """The seed of the stored value; 0: it is not one whole value."""
        with self._client.open(_KEY, table=_TABLE) as file:
            candidates = {seed: blocks_of(seed) for seed in (1, 2, 3)}
            for number in range(self._mib):
                block = file.read(_MIB)
                candidates = {seed: one for seed, one in candidates.items() if one[number : number + _MIB] == block}
            return max(candidates, default=0) if file.size == self._mib * _MIB else 0

    def _write(self, numbers: range) -> None:
        for number in numbers:
            self._file.write(self._blocks[number : number + _MIB])


@benchmark
def measure(bench: Bench, mib: Annotated[int, range(4, 513)] = 200) -> None:
    """Write and read the value, and then write it under both kills."""
    cluster = bench.cluster()
    bench.client(cluster).create_table(_TABLE, "range", delimiter="v")  # both keys stay in one shard
    writer, doomed = (bench.process(_Writer, cluster.address, mib) for _ in range(2))
    with beside_gets(bench, cluster, _TABLE, _NEIGHBOUR):
        began_s = time.monotonic()
        writer.call(_Writer.begin, 1)
        writer.call(_Writer.finish)
        written_s = time.monotonic()
        bench.holds("the value is read as it was written", writer.call(_Writer.stored_seed) == 1)
        bench.record(
            "MiB a second", {"write": mib / (written_s - began_s), "read": mib / (time.monotonic() - written_s)}
        )
    bench.at_most("peak MB of the client", usage_of(writer.process.pid).peak_bytes / 1e6, _MEMORY_MB_MAX)
    leader = cluster.leader_of(_KEY, _TABLE)
    writer.call(_Writer.begin, 2)
    finished = writer.submit(_Writer.finish)
    cluster.kill(leader)
    effect, seed = finished(), writer.call(_Writer.stored_seed)
    allowed = {"done": (2,), "none": (1,), "unknown": (1, 2)}[effect]
    bench.holds(f"node killed: effect {effect}, and the key has value {seed} whole", seed in allowed)
    doomed.call(_Writer.begin, 3)
    doomed.process.kill()
    doomed.process.wait()
    bench.holds("writer killed: the value is unchanged", seed != 0 and writer.call(_Writer.stored_seed) == seed)
