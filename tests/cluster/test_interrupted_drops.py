"""A drop loses no row that a transaction has moved, although processes are killed or upgraded meanwhile."""

import os
import signal
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

import zkv
from tests.cluster.moved_rows import PAID, Moves, move
from tests.cluster.released_cluster import LAST_RELEASE, ReleasedCluster, extract_release
from tests.cluster.waits import wait_until
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.testing import Cluster

NODES = ("node1", "node2", "node3")
KILLS = 4  # each must come within some milliseconds of the reply to find an unapplied commit

pytestmark = pytest.mark.cluster


def shards_of(client: zkv.Client, name: str) -> list[ShardDescriptor]:
    shard_map = client.shard_map()
    tables = [table.table for table in shard_map.tables if table.name == name]
    return [shard for shard in shard_map.shards if shard.table in tables]


@pytest.fixture
def cluster(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Cluster]:
    is_old = request.param == "last release"
    with ReleasedCluster(extract_release(LAST_RELEASE, tmp_path), gateways=0) if is_old else Cluster() as cluster:
        yield cluster


@pytest.fixture
def client(cluster: Cluster) -> Iterator[zkv.Client]:
    with cluster.client(timeout_s=30) as client:
        yield client


@pytest.mark.parametrize("cluster", ["last release"], indirect=True)
@pytest.mark.parametrize("are_nodes_upgraded", [False, True], ids=["old nodes", "new nodes"])
def test_new_coordinator_finishes_a_drop_that_the_old_one_began(
    cluster: ReleasedCluster, client: zkv.Client, *, are_nodes_upgraded: bool
) -> None:
    if are_nodes_upgraded:
        cluster.upgrade("node1")
    moves = Moves(client)
    moves.create_source("staging")
    for _ in range(10):
        moves.from_table("staging")
    moves.check()  # each read ends the transaction of its row
    last_version = client.put("left", "row", table="staging")
    for name in NODES[1:]:
        cluster.kill(name)
    with pytest.raises((zkv.Unavailable, zkv.Timeout)):
        client.drop_table("staging", timeout_s=1)
    wait_until(lambda: "staging" in client.status()["coordinator"]["waiting_drops"], "the drop has begun")

    cluster.kill("coordinator")
    cluster.start_upgraded("coordinator")
    (cluster.start_upgraded if are_nodes_upgraded else cluster.start)(*NODES[1:])
    wait_until(lambda: not shards_of(client, "staging"), "the drop has ended")
    cluster.wait_until_whole()
    moves.create_source("staging")
    assert list(client.scan(table="staging")) == []
    assert client.put("left", "again", table="staging") > last_version
    moves.from_table("staging")
    client.drop_table("staging")
    moves.check()


@pytest.mark.parametrize("cluster", ["this release"], indirect=True)
def test_drop_keeps_a_commit_whose_leader_was_killed(cluster: Cluster, client: zkv.Client) -> None:
    """One node leads both tables of a transaction."""
    sources = [f"staging{number}" for number in range(KILLS)]
    for table in (*sources, "final"):
        client.create_table(table, "range")
        client.put(table, PAID, table=table)
    (final,) = shards_of(client, "final")

    def lead_final(node: str) -> bool:
        client.transfer_leadership(final.shard, node)
        return cluster.leader_of("final", "final") == node

    for source in sources:
        leader = cluster.leader_of(source, source)
        wait_until(partial(lead_final, leader), "one node leads both tables")
        move(client, source.encode(), source, "final")
        os.kill(cluster.pid(leader), signal.SIGKILL)  # unlike `cluster.kill`, this does not wait
        client.drop_table(source)
        cluster.kill(leader)
        cluster.start(leader)
        assert client.get(source, table="final") == PAID
        cluster.wait_until_whole()
