"""Writes without copies and deletions of ranges take their plain forms beside nodes of the last release."""

import pymongo
import pytest

from tests.cluster.released_cluster import ReleasedCluster
from tests.cluster.released_cluster import cluster as cluster

pytestmark = [pytest.mark.cluster, pytest.mark.release]


def test_cut_collection_is_written_watched_and_dropped_at_each_step(cluster: ReleasedCluster) -> None:
    cluster.upgrade("coordinator")
    cluster.kill("gateway2")
    for name in ("gateway1", "node1", "node2", "node3"):
        cluster.upgrade(name)
        with pymongo.MongoClient(cluster.gateway().mongo_uri) as mongo:
            collection = mongo.shop[name]
            collection.insert_many([{"_id": number, "data": bytes(100_000)} for number in range(10)])
            mongo.admin.command("shardCollection", collection.full_name, key={"_id": 1})
            collection.insert_one({"_id": "unwatched"})
            mongo.shop.dropped.insert_many([{"data": bytes(100_000)} for _ in range(80)])
            mongo.shop.dropped.drop()
            with collection.watch() as stream:
                collection.insert_one({"_id": "watched"})
                assert next(stream)["fullDocument"] == {"_id": "watched"}
    assert not cluster.died()
