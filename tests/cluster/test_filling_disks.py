"""Three nodes whose disks are filled and emptied several times under load, with a kill each time."""

import itertools
import logging
import os
import shutil
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

import zkv
from tests.cluster.full_disks import rows_bytes
from tests.cluster.waits import wait_until
from tests.small_disk import SmallDisk
from zkv.testing import Cluster
from zkv.testing.cluster import Place

pytestmark = [pytest.mark.cluster, pytest.mark.release]

log = logging.getLogger(__name__)

MIB = 1 << 20
NODES = ("node1", "node2", "node3")
_WRITERS = 4
CONTENT = os.urandom(900_000)


def value_of(key: str) -> bytes:
    return key.encode() + CONTENT


class Load:
    """Small writes and reads beside the large ones. Every read must succeed; writes may be refused."""

    def __init__(self, client: zkv.Client) -> None:
        self.acknowledged = ["first"]
        self.reads = 0
        self._client = client
        self._is_over = threading.Event()
        client.put("first", "first")

    @contextmanager
    def running(self) -> Iterator[None]:
        with ThreadPoolExecutor(1) as executor:
            load = executor.submit(self._run)
            try:
                yield
            finally:
                self._is_over.set()
                load.result()

    def _run(self) -> None:
        while not self._is_over.wait(0.05):
            key = f"small{self.reads}"
            try:
                self._client.put(key, key)
                self.acknowledged.append(key)
            except zkv.Overloaded, zkv.Timeout, zkv.Unavailable:
                pass
            last = self.acknowledged[-1]
            assert self._client.get(last) == last.encode()
            self.reads += 1


def fill(client: zkv.Client, table: str) -> list[str]:
    """Write until twenty rows in a row meet a full disk. Returns the acknowledged keys."""
    acknowledged, numbers = list[str](), itertools.count()

    def write() -> None:
        refused = 0
        while refused < 20:
            key = f"{table}-{next(numbers)}"
            try:
                client.put(key, value_of(key), table=table)
            except zkv.Overloaded as error:
                if "disk full" not in str(error):
                    raise
                refused += 1
                time.sleep(0.05)
            else:
                acknowledged.append(key)
                refused = 0

    with ThreadPoolExecutor(_WRITERS) as executor:
        for writer in [executor.submit(write) for _ in range(_WRITERS)]:
            writer.result()
    return acknowledged


def fill_and_empty(cluster: Cluster, client: zkv.Client, number: int, disk_bytes: int) -> None:
    table, victim = f"big{number}", NODES[number % len(NODES)]
    client.create_table(table, shards=6, partitioner="hash")
    keys = fill(client, table)
    log.info("round %d: the disks are full", number)
    least_free = min(shutil.disk_usage(cluster.folder_of(name)).free for name in NODES)
    assert len(keys) * len(CONTENT) > disk_bytes // 3

    if number % 2 == 0:  # on full disks
        cluster.kill(victim)
        cluster.start(victim)
    assert [key for key in keys if client.get(key, table=table) != value_of(key)] == []

    before = {name: rows_bytes(cluster, name) for name in NODES}
    began_s = time.monotonic()
    client.drop_table(table)
    if number % 2:  # while it frees the space
        cluster.kill(victim)
        cluster.start(victim)
    wait_until(
        lambda: all(rows_bytes(cluster, name) <= 0.3 * before[name] for name in NODES),
        "70 % of the table's bytes are free",
        within_s=60 - (time.monotonic() - began_s),
    )
    took_s = time.monotonic() - began_s
    log.info("%d MiB written, %d MiB left, freed in %.1f s", len(keys) * len(CONTENT) // MIB, least_free // MIB, took_s)
    wait_until(lambda: bool(client.put(f"resumed{number}", table)), "writes resume")
    cluster.wait_until_whole(within_s=120, lag_max=100)
    assert cluster.died() == {}


@pytest.mark.timeout(1_800)
@pytest.mark.parametrize(("engine", "mebibytes", "rounds"), [("rocksdb", 1_024, 5), ("sqlite", 300, 2)])
def test_disks_are_filled_and_emptied(tmp_path: Path, engine: str, mebibytes: int, rounds: int) -> None:
    with ExitStack() as stack:
        places = {}
        for name in NODES:
            disk = SmallDisk(tmp_path / name, mebibytes=mebibytes)
            stack.callback(disk.unmount)
            places[name] = Place(folder=disk.path / "data")
        options = {name: ["--engine", engine] for name in NODES}
        cluster = stack.enter_context(Cluster(nodes=3, data=tmp_path / "data", options=options, places=places))
        client = stack.enter_context(cluster.client(timeout_s=60))
        load = Load(stack.enter_context(cluster.client(timeout_s=60)))
        with load.running():
            for number in range(rounds):
                reads = load.reads
                fill_and_empty(cluster, client, number, mebibytes * MIB)
                assert load.reads > reads
        log.info("%d reads and %d small writes", load.reads, len(load.acknowledged))
        assert [key for key in load.acknowledged if client.get(key) != key.encode()] == []
        assert cluster.running() == cluster.names
