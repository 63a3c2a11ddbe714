"""Shards are split and merged under a checked load, also while leaders are killed.

No write is lost or applied twice.
"""

import pytest

import zkv
from tests.cluster.load import CheckedLoad
from tests.cluster.waits import wait_until
from zkv.cli.cluster.status import load_cluster_state
from zkv.core.client import admin
from zkv.core.shardmap.shard_map import ShardMap
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster

ROWS = [f"{number:04d}".encode() for number in range(1_000)]
POINTS = (b"0500", b"0250", b"0750")


def leader_of(client: zkv.Client, key: bytes) -> str:
    shard_map = ShardMap(client.shard_map())
    info = shard_map.locate(shard_map.tables_by_name["ordered"].table, key)
    leader = info.leader_member() if info is not None else None
    assert leader is not None
    return leader.node


def shards(client: zkv.Client) -> list[tuple[bytes, bytes]]:
    shard_map = ShardMap(client.shard_map())
    return [(info.start, info.end) for info in shard_map.shards_of(shard_map.tables_by_name["ordered"].table)]


@pytest.mark.parametrize(
    "kills_leaders",
    [pytest.param(False, marks=pytest.mark.release), True],
    ids=["without kills", "with killed leaders"],
)
def test_table_is_split_and_merged_under_load(cluster: Cluster, *, kills_leaders: bool) -> None:
    with cluster.client(timeout_s=20) as client:
        client.create_table("ordered", partitioner="range")
        client.mput(dict.fromkeys(ROWS, b"v"), table="ordered")
        load = CheckedLoad(cluster.address, tag="split", table="ordered")
        load.start()
        scan = client.scan(table="ordered", prefix=b"0")
        scanned = [next(scan)[0]]
        for at in (*POINTS, b"put"):
            split = client.ask(admin.split_table("ordered", at), timeout_s=20)
            if kills_leaders and at in POINTS[:2]:
                victim = leader_of(client, at)
                cluster.kill(victim)
                cluster.start(victim)
            split.result()
        scanned += [key for key, _ in scan]
        assert scanned == ROWS, "a scan across splits returns each row once, in order"
        load.wait_until_all_advanced()
        assert shards(client) == [
            (b"", b"0250"),
            (b"0250", b"0500"),
            (b"0500", b"0750"),
            (b"0750", b"put"),
            (b"put", b""),
        ]
        assert [key for key, _ in client.scan(table="ordered", prefix=b"0", reverse=True)] == ROWS[::-1]
        for at in (*POINTS[::-1], b"put"):
            merge = client.ask(admin.merge_shards("ordered", at), timeout_s=20)
            if kills_leaders and at == POINTS[0]:
                victim = leader_of(client, at)
                cluster.kill(victim)
                cluster.start(victim)
            merge.result()
        load.wait_until_all_advanced()
        found = load.stop()
        assert found.faults == []
        if not kills_leaders:
            assert (found.refused, found.unknown) == (0, 0)
        assert shards(client) == [(b"", b"")]
        assert [key for key, _ in client.scan(table="ordered", prefix=b"0")] == ROWS
        client.drop_table("ordered")
    cluster.wait_until_whole()


def test_growing_table_is_split_until_shards_are_small(cluster: Cluster) -> None:
    bound = 250_000
    with cluster.client(timeout_s=20) as client:
        client.create_table("grows", partitioner="range")
        client.ask(admin.set_split_size(bound)).result()
        rows = {b"%05d" % number: bytes(1_000) for number in range(600)}
        client.mput(rows, table="grows", timeout_s=30)

        def shards_now() -> int:
            shard_map = ShardMap(client.shard_map())
            return len(shard_map.shards_of(shard_map.tables_by_name["grows"].table))

        wait_until(lambda: shards_now() >= len(rows) * 1_000 // bound + 1, "the table is split", within_s=60)
        assert [key for key, _ in client.scan(table="grows")] == list(rows)
        client.ask(admin.set_split_size(0)).result()
        client.drop_table("grows")


def test_growing_table_with_delimiter_keeps_groups_whole(cluster: Cluster) -> None:
    with cluster.client(timeout_s=20) as client:
        client.create_table("shop", "range", delimiter="/")
        client.ask(admin.set_split_size(100_000)).result()
        rows = {b"user%d/%03d" % (number % 4, number // 4): bytes(1_000) for number in range(600)}
        client.mput(rows, table="shop", timeout_s=30)

        def starts() -> list[bytes]:
            shard_map = ShardMap(client.shard_map())
            return [info.start for info in shard_map.shards_of(shard_map.tables_by_name["shop"].table)]

        groups = {b"user%d" % number for number in range(4)}
        wait_until(lambda: len(starts()) >= len(groups), "each group has its own shard", within_s=60)
        assert set(starts()) == {b""} | groups - {b"user0"}, "no shard begins inside a group, and none is empty"
        wait_until(
            lambda: all(row["one_group"] for row in load_cluster_state(client).shard_rows("shop")),
            "the status lists the shards with one group",
            within_s=20,
        )
        assert client.delete_range(prefix="user2/", table="shop") == 150
        assert [key for key, _ in client.scan(table="shop")] == sorted(key for key in rows if key[4:5] != b"2")
        client.ask(admin.set_split_size(0)).result()
        client.drop_table("shop")
