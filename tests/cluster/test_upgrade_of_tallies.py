"""Counts, skips, KEYS and SCAN give the same results while nodes of the last release, which tally no keys, remain."""

import pytest
import redis

import zkv
from tests.cluster.released_cluster import ReleasedCluster, cluster

__all__ = ["cluster"]
pytestmark = [pytest.mark.cluster, pytest.mark.release]
SIZE = 2_500


def test_new_clients_count_and_list_at_old_and_new_nodes(cluster: ReleasedCluster) -> None:
    cluster.upgrade("gateway1")
    with (
        cluster.client(timeout_s=60) as client,
        zkv.connect(*cluster.addresses(), timeout_s=60, direct=False) as forwarded,
        redis.from_url(cluster.gateway("gateway1").redis_url) as database,
    ):
        client.documents("shop").items.create_index("n")
        client.documents("shop").items.insert_many([{"_id": n, "n": n} for n in range(SIZE)])
        for start in range(0, SIZE, 500):
            database.mset({f"k{n}": n for n in range(start, start + 500)})
        names = sorted(f"k{n}".encode() for n in range(SIZE) if str(n).startswith("19"))
        for upgraded in ([], ["coordinator", "node1"], ["node2"], ["node3"]):
            for name in upgraded:
                cluster.upgrade(name)
            for items in (client.documents("shop").items, forwarded.documents("shop").items):
                assert items.count_documents({"n": {"$gte": 100}}) == SIZE - 100
                assert [one["n"] for one in items.find().sort("n", -1).skip(2_200).limit(2)] == [299, 298]
            assert sorted(database.keys("k19*")) == sorted(database.scan_iter("k19*")) == names
