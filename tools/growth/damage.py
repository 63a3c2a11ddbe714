"""Damaged rows heal without an operator: `python -m tools.growth.damage`.

It fills a table on three nodes, and reads and writes it all the time. Each round flips a byte of a row in the files of
one running node. The node must find and repair that, and `zkv verify` must pass. No read may return a wrong value.
"""

import argparse
import mmap
import os
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from random import Random

import zkv
from tools.criteria import report
from tools.growth.driving import repeating
from zkv.cli.main import run
from zkv.core.client import admin
from zkv.errors import ZkvError
from zkv.testing import Cluster

_TABLE = "damaged"
_NODES = ("node1", "node2", "node3")
_BATCH_BYTES = 1_000_000
_WRITTEN_EVERY = 10  # the load writes only each tenth row, so that no write replaces a damaged one
_NEEDLE_BYTES = 24
_PAUSE_S = 0.02
_POLL_S = 0.2
_ROUND_S = 120
_FLIP_AGAIN_S = 20  # the engine can replace the damaged bytes with a copy that it has read before


class Load:
    """Reads and writes random rows. `_versions` has the versions that each written row may have; the others have 0."""

    def __init__(self, client: zkv.Client, rows: int, value_bytes: int) -> None:
        self.rows = rows
        self.reads = self.writes = self.wrong = self.failed = 0
        self._client = client
        self._value_bytes = value_bytes
        self._versions: dict[int, list[int]] = {}

    def value(self, row: int, version: int = 0) -> bytes:
        """Return a value that cannot be compressed, so that the files have it as it is."""
        return Random(version * self.rows + row).randbytes(self._value_bytes)

    def all_rows(self, use: Callable[[list[int]], None]) -> None:
        """Call `use` with batches of all rows."""
        step = max(1, _BATCH_BYTES // self._value_bytes)
        with ThreadPoolExecutor(4) as pool:
            list(pool.map(use, [[*range(self.rows)[first : first + step]] for first in range(0, self.rows, step)]))

    def fill(self, rows: list[int]) -> None:
        """Write version 0 of these rows."""
        self._client.mput({b"%d" % row: self.value(row) for row in rows}, table=_TABLE)

    def check(self, rows: list[int]) -> None:
        """Read these rows, and count the wrong ones."""
        found = self._client.mget([b"%d" % row for row in rows], table=_TABLE)
        self.reads += len(rows)
        for row in rows:
            if found.get(b"%d" % row) not in [self.value(row, one) for one in self._versions.get(row, [0])]:
                self.wrong += 1

    def step(self, version: int) -> None:
        """Write this version of a random row, and check that row and four others."""
        random = Random(version)
        row = random.randrange(0, self.rows, _WRITTEN_EVERY)
        try:
            self._versions.setdefault(row, [0]).append(version)
            self._client.put(b"%d" % row, self.value(row, version), table=_TABLE)
            self._versions[row] = [version]
            self.writes += 1
            self.check([row, *random.sample(range(self.rows), 4)])
        except ZkvError:
            self.failed += 1


def flip(directory: Path, needle: bytes) -> bool:
    """Flip the first byte of `needle` in the engine's files, and return whether any has it.

    The files can have dead copies of a row beside the live one, so all are changed.
    """
    is_found = False
    for path in [*directory.glob("*.sst"), *directory.glob("*.sqlite")]:
        with (
            suppress(FileNotFoundError, ValueError),  # the file is deleted, or still empty
            path.open("r+b") as file,
            mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as content,
        ):
            at = -1
            while (at := content.find(needle, at + 1)) >= 0:
                os.pwrite(file.fileno(), bytes([needle[0] ^ 0xFF]), at)
                is_found = True
    return is_found


def _wait[T](condition: Callable[[], T], what: str) -> T:
    end_s = time.monotonic() + _ROUND_S
    while not (result := condition()):
        if time.monotonic() > end_s:
            raise TimeoutError(f"not within {_ROUND_S} s: {what}")
        time.sleep(_POLL_S)
    return result


def run_round(cluster: Cluster, client: zkv.Client, load: Load, node: str, random: Random) -> bool:
    """Damage a row of this node, wait for its repair, and return whether `zkv verify` passes."""
    began_s, row, flip_at_s = time.monotonic(), 0, 0.0

    def status() -> dict[str, object]:
        return dict(client.ask(admin.status()).result().get(node) or {})

    def is_found() -> bool:
        nonlocal row, flip_at_s
        count = status().get("damage_found")
        if count == before and time.monotonic() >= flip_at_s:
            row = random.randrange(1, load.rows, _WRITTEN_EVERY)
            if flip(cluster.folder_of(node) / "rows", load.value(row)[-_NEEDLE_BYTES:]):
                flip_at_s = time.monotonic() + _FLIP_AGAIN_S
                client.ask(admin.set_scrub(2**40, 0)).result()
                load.check([row])
        return count not in (None, before)

    before = _wait(status, f"{node} answers")["damage_found"]
    _wait(is_found, f"{node} finds the damage")
    found_s = time.monotonic()
    client.ask(admin.set_scrub(0, None)).result()  # at that rate, the scrubs take all cores
    load.check([row])
    _wait(lambda: not status().get("damaged_shards", True), f"{node} repairs its replicas")
    repaired_s = time.monotonic()
    has_passed = run(["verify", "--address", cluster.address]) == 0
    times = f"found in {found_s - began_s:.1f} s, repaired in {repaired_s - found_s:.1f} s"
    print(f"row {row} on {node}: {times}, verified in {time.monotonic() - repaired_s:.1f} s", flush=True)
    return has_passed


def main() -> int:
    """Run the rounds. The exit code says whether all targets are met."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--mb", type=int, default=500, help="the size of the table, of which each node has a copy")
    parser.add_argument("--value-bytes", type=int, default=8_000)
    parser.add_argument("--rounds", type=int, default=20)
    parser.add_argument("--engine", choices=["auto", "rocksdb", "sqlite"], default="auto")
    options, random = parser.parse_args(), Random(2)
    engines = {node: ["--engine", options.engine] for node in _NODES}
    with Cluster(options=engines) as cluster, cluster.client(timeout_s=30) as client:
        client.create_table(_TABLE)
        load = Load(client, options.mb * 10**6 // options.value_bytes, options.value_bytes)
        load.all_rows(load.fill)
        cluster.wait_until_whole()
        for node in _NODES:  # a stop writes all rows to the files
            cluster.terminate(node)
            cluster.start(node)
        cluster.wait_until_whole()
        with repeating(load.step, _PAUSE_S):
            passed = sum(run_round(cluster, client, load, _NODES[one % 3], random) for one in range(options.rounds))
        load.all_rows(load.check)
        targets = {
            f"`zkv verify` has passed after {passed} of {options.rounds} repairs": passed == options.rounds,
            f"{load.wrong} of {load.reads} reads were wrong": not load.wrong,
            f"{load.failed} requests have failed, beside {load.writes} writes": not load.failed,
            f"{len(cluster.died())} processes have ended": not cluster.died(),
        }
    return report(targets)


if __name__ == "__main__":
    sys.exit(main())
