"""Nodes join, leave and fail under a checked load, also during a replica move.

No data is lost, and planned changes fail no request.
"""

from collections.abc import Callable, Iterator

import pytest

import zkv
from tests.cluster.load import CheckedLoad
from tests.cluster.waits import has_no_operators, wait_until
from zkv.core.client import admin
from zkv.core.shardmap.shard_map import ShardMap
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster

ROWS = 2_000
ROW_BYTES = 3_000  # 6 MB in one shard, which takes some seconds at the lowest rate limit
RATE_BYTES_MIN = 1024 * 1024


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=4) as running:
        yield running


def change_node(client: zkv.Client, node: str, action: str) -> None:
    client.ask(admin.change_node(node, action)).result()


def replica_count(client: zkv.Client, node: str) -> int:
    members = [m for s in client.shard_map().shards for m in (*s.membership.voters, *s.membership.learners)]
    return sum(member.node == node for member in members)


def wait_until_empty(client: zkv.Client, node: str) -> None:
    wait_until(lambda: replica_count(client, node) == 0, f"{node} has no replicas", within_s=120)


@pytest.mark.release
def test_adding_and_removing_two_nodes_fails_no_request(cluster: Cluster) -> None:
    load = CheckedLoad(cluster.address, outstanding=16, clients=2, readers=4, tag="sizes")
    load.start()
    with cluster.client() as client:
        cluster.start("node5", "node6")
        # The first table has 6 or 12 shards, depending on whether the fourth node has joined before its creation.
        share = 3 * len(client.shard_map().shards) // 6
        wait_until(lambda: replica_count(client, "node5") == replica_count(client, "node6") == share, "both are filled")
        wait_until(lambda: has_no_operators(client), "no operator is running")
        for name in ("node5", "node6"):
            change_node(client, name, "drain")
        for name in ("node5", "node6"):
            wait_until_empty(client, name)
            assert cluster.terminate(name) == 0
            change_node(client, name, "remove")
        wait_until(lambda: len(client.shard_map().nodes) == 4, "both are removed from the map")
    found = load.stop()
    assert found.faults == []
    assert (found.refused, found.unknown) == (0, 0)


def test_dead_node_is_rebuilt_before_another_dies(cluster: Cluster) -> None:
    with cluster.client() as client:
        client.ask(admin.change_settings(grace_s=2)).result()
        client.mput({f"key {number}": b"value" for number in range(500)})
        cluster.kill("node2")
        wait_until(
            lambda: replica_count(client, "node2") == 0 and has_no_operators(client),
            "node2 is rebuilt",
            within_s=90,
        )
        cluster.kill("node3")
        assert set(client.mget([f"key {number}" for number in range(500)], timeout_s=20).values()) == {b"value"}


def source(cluster: Cluster, shard_map: ShardMap) -> str:
    leader = next(iter(shard_map.shards_of(shard_map.tables_by_name["big"].table))).leader_member()
    assert leader is not None
    return leader.node


def target(cluster: Cluster, shard_map: ShardMap) -> str:
    return next(iter(shard_map.shards_of(shard_map.tables_by_name["big"].table))).membership.learners[0].node


def coordinator(cluster: Cluster, shard_map: ShardMap) -> str:
    return "coordinator"


@pytest.mark.release
@pytest.mark.parametrize("victim", [target, source, coordinator])
def test_move_completes_although_a_participant_is_killed(
    cluster: Cluster, victim: Callable[[Cluster, ShardMap], str]
) -> None:
    with cluster.client() as client:
        client.ask(admin.change_settings(bytes_per_s=RATE_BYTES_MIN, balance=False)).result()  # nor do leaders gather
        client.create_table("big", partitioner="range")
        for first in range(0, ROWS, 500):
            rows = {f"{number:06d}": b"x" * ROW_BYTES for number in range(first, first + 500)}
            client.mput(rows, table="big", timeout_s=30)
        leaving = source(cluster, ShardMap(client.shard_map()))
        load = CheckedLoad(cluster.address, outstanding=16, clients=2, readers=4, tag=victim.__name__)
        load.start()
        change_node(client, leaving, "drain")
        wait_until(lambda: copied_bytes(client, leaving) > RATE_BYTES_MIN, "a part of the snapshot was sent")
        killed = victim(cluster, ShardMap(client.shard_map()))
        cluster.kill(killed)
        cluster.start(killed)
        wait_until_empty(client, leaving)
        cluster.wait_until_whole(lag_max=10_000)
        found = load.stop()
        assert found.faults == []
        assert len(list(client.scan(table="big"))) == ROWS


def copied_bytes(client: zkv.Client, leader: str) -> int:
    """The number of bytes of the table `big` that its learner has received."""
    shard_map = ShardMap(client.shard_map())
    big = next(iter(shard_map.shards_of(shard_map.tables_by_name["big"].table))).shard
    status = client.status().get(leader) or {}
    transfers = status.get("transfers")
    assert isinstance(transfers, list) or status == {}
    return sum(stream["bytes"] for stream in transfers or [] if stream["shard"] == big and stream["sent"])
