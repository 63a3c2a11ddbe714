"""The CPU time of a restore into three nodes: `python -m tools.growth.restore_cpu --source 090f6fba --source .`

The backup has the rows of `tools.growth.life`, and is written without a cluster. Each source restores it into a new
cluster, which is deleted afterwards. The time counts until the nodes are quiet, so it includes their compactions.
A million rows are 1 GB. They need about 2 GB of disk in TMPDIR.
"""

import time
from functools import partial
from itertools import batched
from pathlib import Path

from tools.growth.life import key, value
from tools.harness import Bench, Figures, benchmark
from tools.harness.bench import Sources
from tools.harness.usage import total_cpu_s, usage_by_pid, wait_until_quiet
from zkv import limits
from zkv.backup.format import ArchivedRow, ArchivedTable, ArchiveWriter, Header
from zkv.core.shardmap.messages import Partitioner
from zkv.core.shardmap.partitioner import hash_partition

_TTL_MS = 30 * 86_400_000
_SAMPLE_ROWS = 2_000
_QUIET_S_MAX = 600


def write_backup(path: Path, rows: int) -> None:
    """Write the rows in the order and the pieces of `zkv backup`, in a form that the last release reads too."""
    numbers = sorted(range(rows), key=lambda number: hash_partition(key(number)))
    table = ArchivedTable("default", Partitioner.HASH, 0, b"", 6, ())
    with path.open("wb") as file:
        writer = ArchiveWriter(file, Header(int(time.time()), rows, (table,)))
        for piece in batched(numbers, limits.SCAN_PAGE_ROWS_MAX, strict=False):
            writer.write(0, tuple([ArchivedRow(key(n), value(n), n + 1, 0 if n % 10 else _TTL_MS) for n in piece]))
        writer.close()


class Side:
    """A process that imports one source of zkv."""

    def __init__(self, bench: Bench, _store: str) -> None:
        self._bench = bench

    def restore(self, path: Path, rows: int) -> Figures:
        """Restore the backup into a new cluster, check a sample of its rows, and return what the processes used."""
        with self._bench.scope():
            cluster = self._bench.cluster()
            client = self._bench.client(cluster)
            client.get("waits for the table")
            before_s = total_cpu_s(cluster)
            command = self._bench.run(cluster, "restore", path, poll_s=0.2).figures
            cluster.wait_until_whole(within_s=_QUIET_S_MAX)
            wait_until_quiet(_QUIET_S_MAX)
            cluster_s = total_cpu_s(cluster) - before_s
            written = sum(one.written_bytes for one in usage_by_pid(cluster, "node").values())
            sample = {key(n): value(n) for n in range(0, rows, max(rows // _SAMPLE_ROWS, 1))}
            assert client.mget(sample) == sample, "the restored rows differ from the saved ones"
        total = {"cpu_s": cluster_s + command["command_cpu_s"], "cluster_cpu_s": cluster_s}
        return total | command | {"nodes_wrote_mb": written / 1e6}


@benchmark
def measure(bench: Bench, rows: int = 200_000, rounds: int = 1, source: Sources = ()) -> None:
    """Restore the same backup by each source."""
    write_backup(path := bench.directory() / "backup.zkv", rows)
    sides = bench.sides("zkv", source, Side)
    turns = {f"zkv{name}": partial(side.call, Side.restore, path, rows) for name, side in sides.items()}
    bench.compare("restore", turns, rounds)
