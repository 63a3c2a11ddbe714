"""Real nodes repair flipped bits in their rows, without an operator or a supervisor."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

import zkv
from tests.cluster.waits import wait_until
from zkv.storage.scrub import Progress
from zkv.testing import Cluster

pytestmark = [pytest.mark.cluster, pytest.mark.slow]

KEY = b"000500"


def fill(client: zkv.Client, table: str) -> dict[bytes, bytes]:
    rows = {b"%06d" % number: os.urandom(500) for number in range(1_000)}
    client.create_table(table, "range")
    client.mput(rows, table=table)
    return rows


def flip_bit(cluster: Cluster, node: str, *values: bytes) -> None:
    """Damage rows while the node is down, and wait until the node has found that by a scrub or a read."""
    cluster.terminate(node)
    folder = cluster.folder_of(node)
    for file in filter(Path.is_file, (folder / "rows").iterdir()):
        for value in values:
            file.write_bytes(file.read_bytes().replace(value[99:120], bytes([value[99] ^ 1]) + value[100:120]))
    Progress().save(folder / "scrub")
    cluster.start(node)
    wait_until(lambda: "waits for a copy" in cluster.log(node), "the node finds the damage")


def recover(cluster: Cluster, *words: str) -> None:
    command = ["recover", *words, "--accept-data-loss", "--address", cluster.address]
    subprocess.run([sys.executable, "-m", "zkv", *command], check=True)


def test_flipped_bits_on_two_nodes_lose_nothing(tmp_path: Path) -> None:
    with (
        Cluster(3, tmp_path, options={"node2": ["--engine", "sqlite"]}) as cluster,
        cluster.client(timeout_s=20) as client,
    ):
        tables = {node: fill(client, node) for node in ("node1", "node2")}
        cluster.wait_until_whole()
        for node, rows in tables.items():
            flip_bit(cluster, node, rows[KEY])
        wait_until(lambda: all("is repaired" in cluster.log(node) for node in tables), "the replicas are repaired")
        wait_until(lambda: not list(tmp_path.glob("*/rows.damaged")), "the old files are deleted")
        cluster.kill("node3")
        for node, rows in tables.items():
            assert client.mget(list(rows), table=node) == rows
            assert cluster.log(node).count("replica is repaired") == 1


def test_single_node_serves_its_other_tables_and_can_drop_the_damaged_one(tmp_path: Path) -> None:
    with Cluster(1, tmp_path) as cluster, cluster.client(timeout_s=20) as client:
        flip_bit(cluster, "node1", fill(client, "orders")[KEY])
        client.put("other", "1")
        with pytest.raises(zkv.ZkvError, match="table orders is damaged in the keys between '0004"):
            client.get(KEY, table="orders", timeout_s=1)
        assert (cluster.folder_of("node1") / "rows.damaged").exists()
        with pytest.raises(zkv.Timeout):
            client.drop_table("orders", timeout_s=2)
        recover(cluster, "drop", "orders")
        wait_until(lambda: "orders" not in client.tables(), "the drop ends")
        fill(client, "orders")


@pytest.mark.rule(77)
def test_only_replica_continues_without_its_lost_rows(tmp_path: Path) -> None:
    with Cluster(1, tmp_path) as cluster, cluster.client(timeout_s=20) as client:
        rows = fill(client, "orders")
        shard = max(info.shard for info in client.shard_map().shards)
        flip_bit(cluster, "node1", rows[KEY])
        recover(cluster, "shard", str(shard), "--from", "node1")
        cluster.kill("node1")
        cluster.start("node1")
        left = {key: value for key, value in client.mget(list(rows), table="orders").items() if value is not None}
        assert left.items() < rows.items()
        assert len(left) > 900
        assert list(cluster.folder_of("node1").glob("rows.damaged/*.kept/*.sst"))


def test_one_command_recovers_all_damaged_shards_of_a_single_node(tmp_path: Path) -> None:
    with Cluster(1, tmp_path) as cluster, cluster.client(timeout_s=20) as client:
        tables = {name: fill(client, name) for name in ("orders", "users")}
        flip_bit(cluster, "node1", *[rows[KEY] for rows in tables.values()])
        wait_until(lambda: len((client.status()["node1"] or {}).get("damaged_shards", ())) == 2, "both are damaged")
        command = [sys.executable, "-m", "zkv", "recover", "cluster", "--address", cluster.address]
        subprocess.run([*command, "--yes"], check=True)
        subprocess.run(command, check=True)  # nothing is left to confirm
        for name, rows in tables.items():
            left = {key: value for key, value in client.mget(list(rows), table=name).items() if value is not None}
            assert left.items() < rows.items()
            assert len(left) > 900


def test_backup_names_the_damaged_shard_for_which_it_waits(tmp_path: Path) -> None:
    with Cluster(1, tmp_path / "data") as cluster, cluster.client(timeout_s=20) as client:
        flip_bit(cluster, "node1", fill(client, "orders")[KEY])
        command = [sys.executable, "-m", "zkv", "backup", str(tmp_path / "all.zkv"), "--address", cluster.address]
        with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as backup:
            line = backup.stderr.readline()
            backup.kill()
        assert "of table orders is damaged on node1" in line
        assert "zkv recover cluster" in line
        subprocess.run([*command, "--table", "default"], check=True)
