"""Snapshots and backups on real processes, while clients transfer amounts between accounts."""

import asyncio
import json
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from itertools import count
from pathlib import Path

import pytest

import zkv
from zkv.backup.format import ArchivedTable, read_archive
from zkv.backup.tables import create_table
from zkv.cli.main import run
from zkv.client.transactions.blocking import Transaction
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster
TABLES = ("east", "west")
ACCOUNTS = [(table, f"{letter}/account") for table in TABLES for letter in "bhpw"]


@pytest.fixture(scope="module")
def client(zkv_cluster: Cluster) -> Iterator[zkv.Client]:
    with zkv_cluster.client(timeout_s=30) as client:
        client.create_table("east", "range", splits=["g", "m"], delimiter="/")
        client.create_table("west", "hash", shards=3)
        for table, key in ACCOUNTS:
            client.put(key, "100", table=table)
        yield client
        for table in TABLES:
            client.drop_table(table)


@contextmanager
def transfers(client: zkv.Client) -> Iterator[None]:
    """Transfer amounts until the block ends."""
    ended, begun = threading.Event(), threading.Event()

    def transfer(txn: Transaction, number: int) -> None:
        for place, amount in ((number, -7), (number + 3, 7)):
            table, key = ACCOUNTS[place % len(ACCOUNTS)]
            txn.put(key, str(int(txn.get(key, table=table) or 0) + amount), table=table)

    def work(first: int) -> None:
        for number in count(first):
            if ended.is_set():
                return
            client.transact(partial(transfer, number=number), timeout_s=30)
            begun.set()

    workers = [threading.Thread(target=work, args=(first,)) for first in (0, 4)]
    for worker in workers:
        worker.start()
    assert begun.wait(30)
    try:
        yield
    finally:
        ended.set()
        for worker in workers:
            worker.join()


def total(rows: dict[str, dict[bytes, bytes]]) -> int:
    return sum(int(rows[table][key.encode()]) for table, key in ACCOUNTS)


def test_snapshot_has_whole_transfers(client: zkv.Client) -> None:
    with transfers(client):
        for _ in range(5):
            with client.snapshot(*TABLES) as view:
                assert total({table: dict(view.scan(table)) for table in TABLES}) == 800


@pytest.mark.rule(76)
@pytest.mark.promise("backups", "versions")
def test_backup_during_transfers_restores_one_moment(client: zkv.Client, zkv_cluster: Cluster, tmp_path: Path) -> None:
    path, address = str(tmp_path / "backup.zkv"), ["--address", zkv_cluster.address]
    for first in (1_000, 2_000):  # more than one page
        client.mput({f"z/{number}": "v" for number in range(first, first + 800)}, table="east")
    client.put("z/ending", "v", table="east", ttl_s=10_000)
    with transfers(client):
        assert run(["backup", path, *address]) == 0
    with Path(path).open("rb") as file:
        newest = read_archive(file)[0].newest
    assert run(["restore", path, *address]) == 1, "the tables exist"
    for table in TABLES:
        client.drop_table(table)
    assert run(["restore", path, "--replace", *address]) == 0
    rows = {table: dict(client.scan(table=table)) for table in TABLES}
    assert total(rows) == 800
    assert len(rows["east"]) == 4 + 1_600 + 1
    entry = client.get_entry("z/ending", table="east")
    assert entry is not None
    assert entry.ttl_s is not None
    with client.snapshot(*TABLES) as view:
        assert all(entry.version > newest + 2**32 for table in TABLES for entry in view.entries(table))
    assert all(client.put(f"new {number}", "row", table="west") > newest for number in range(10))
    shard_map = client.shard_map()
    east = next(info for info in shard_map.tables if info.name == "east")
    assert [info.start for info in shard_map.shards if info.table == east.table] == [b"", b"g", b"m"]


@pytest.mark.promise("versions")
def test_restore_into_a_new_cluster_repeats_no_version(
    client: zkv.Client, zkv_cluster: Cluster, tmp_path: Path
) -> None:
    path = str(tmp_path / "backup.zkv")
    client.put("stock", "saved")
    assert run(["backup", path, "--address", zkv_cluster.address]) == 0
    lost_version = max(client.put("stock", "lost") for _ in range(20))
    with Cluster(nodes=1) as cluster, cluster.client(timeout_s=30) as restored:
        assert run(["restore", path, "--table", "default", "--address", cluster.address]) == 0
        entry = restored.get_entry("stock")
    assert entry.value == b"saved"
    assert entry.version > lost_version


def test_tokens_rise_across_restores(tmp_path: Path) -> None:
    path = str(tmp_path / "backup.zkv")
    with Cluster(nodes=1) as cluster, cluster.client(timeout_s=30) as client:
        client.put("stock", "0")
        assert run(["backup", path, "--address", cluster.address]) == 0
        tokens = []
        for _ in range(3):
            client.mput({f"row {number}": "v" for number in range(500)})
            with client.lock("nightly") as lock:
                tokens.append(lock.token)
            assert run(["restore", path, "--replace", "--address", cluster.address]) == 0
            assert client.get_entry("stock").version > max(tokens)
    assert tokens == sorted(set(tokens))


def test_new_table_continues_versions_and_ends_waits(client: zkv.Client, zkv_cluster: Cluster) -> None:
    client.create_table("again", shards=1)
    version = client.put("key", "old", table="again")
    changes = client.watch("key", table="again", timeout_s=20)
    with zkv_cluster.client(timeout_s=30) as other, ThreadPoolExecutor(1) as pool:
        waiting = pool.submit(client.wait, "key", version=version, table="again", timeout_s=20)
        other.drop_table("again")
        other.create_table("again", shards=1)
        assert version < other.put("key", "new", table="again") < 2**53
        assert isinstance(waiting.exception(), zkv.NoSuchTable) or waiting.result()
    assert client.wait("key", version=version, table="again", timeout_s=20)
    with pytest.raises(zkv.ConditionFailed):
        client.put("key", "stale", table="again", if_version=version)
    with pytest.raises((zkv.HistoryGone, zkv.NoSuchTable)):
        next(changes)
    client.drop_table("again")


@pytest.mark.promise("refused-backups")
def test_damaged_backup_changes_nothing(
    client: zkv.Client, zkv_cluster: Cluster, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    path, address = tmp_path / "backup.zkv", ["--address", zkv_cluster.address]
    before = dict(client.scan(table="east"))
    assert run(["backup", str(path), "--json", *address]) == 0
    assert set(json.loads(capsys.readouterr().out)["tables"]) >= set(TABLES)
    path.write_bytes(path.read_bytes()[:-3])
    assert run(["restore", str(path), "--replace", *address]) == 2
    assert "incomplete" in capsys.readouterr().err
    assert dict(client.scan(table="east")) == before


def test_interrupted_restore_names_the_next_step(
    client: zkv.Client,
    zkv_cluster: Cluster,
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    path, address = str(tmp_path / "backup.zkv"), ["--address", zkv_cluster.address]
    before = dict(client.scan(table="east"))
    assert run(["backup", path, *address]) == 0

    def interrupt(*arguments: object) -> None:
        raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr("zkv.backup.staging.create_from", interrupt)
        assert run(["restore", path, "--replace", *address]) == 130
    assert "the same command with --replace" in capsys.readouterr().err
    assert run(["restore", path, "--replace", *address]) == 0
    assert dict(client.scan(table="east")) == before


def test_restore_drops_no_table_that_a_gateway_creates_meanwhile(
    client: zkv.Client, zkv_cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path, address = str(tmp_path / "backup.zkv"), ["--address", zkv_cluster.address]
    before = dict(client.scan(table="east"))
    assert run(["backup", path, *address]) == 0
    created = []

    def create(own: zkv.Client, table: ArchivedTable, timeout_s: float) -> None:
        if table.name == "east" and not created:
            created.append(table.name)
            client.create_table("east", "range")
            client.put("gateway", "1", table="east")
        create_table(own, table, timeout_s)

    client.drop_table("east")
    monkeypatch.setattr("zkv.backup.restoring.create_table", create)
    assert run(["restore", path, "--table", "east", *address]) == 1
    assert (created, dict(client.scan(table="east"))) == (["east"], {b"gateway": b"1"})
    assert run(["restore", path, "--table", "east", "--replace", *address]) == 0
    assert dict(client.scan(table="east")) == before


def test_backup_into_a_directory_is_named_after_the_time(
    zkv_cluster: Cluster, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run(["backup", str(tmp_path), "--json", "--address", zkv_cluster.address]) == 0
    (written,) = tmp_path.glob("zkv-20*T*Z.zkv")
    assert json.loads(capsys.readouterr().out)["file"] == str(written)
    assert written.stat().st_mode & 0o077 == 0


def test_wrong_use_of_a_snapshot_is_refused(client: zkv.Client) -> None:
    with pytest.raises(zkv.NoSuchTable), client.snapshot("missing"):
        pass
    view = client.snapshot("east")
    with pytest.raises(zkv.InvalidRequest, match="not open"):
        view.scan("east")
    with view:
        assert len(list(view.scan("east"))) >= 4
        with pytest.raises(zkv.InvalidRequest, match="read before"):
            view.scan("east")
        with pytest.raises(zkv.InvalidRequest, match="does not include"):
            view.scan("west")


def test_asyncio_client_reads_a_snapshot(client: zkv.Client, zkv_cluster: Cluster) -> None:
    async def main() -> list[bytes]:
        async with await zkv.connect_async(zkv_cluster.address, timeout_s=30) as own, own.snapshot("east") as view:
            return [key async for key, _ in view.scan("east")]

    found = asyncio.run(main())
    assert found == sorted(found)
    assert {key.encode() for table, key in ACCOUNTS if table == "east"} <= {*found}
