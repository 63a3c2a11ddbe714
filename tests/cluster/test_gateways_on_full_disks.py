"""On a full disk, drivers get lasting errors, Redis keys shrink, and leases and gateways keep their space."""

from typing import Any

import pymongo
import pytest
import redis

from tests.cluster.full_disks import shows_full
from tests.cluster.waits import wait_until
from tests.small_disk import SmallDisk
from zkv import limits
from zkv.documents.store.changes.cluster_time import is_reading_time, stamp_of
from zkv.testing import Cluster

pytestmark = [pytest.mark.cluster, pytest.mark.release]
REFUSAL = "disk full.*nothing was written"


def test_programs_go_on_and_free_the_space(small_disk: SmallDisk) -> None:
    with (
        Cluster(nodes=1, gateways=1, data=small_disk.path / "data") as cluster,
        cluster.client(timeout_s=30) as client,
        redis.Redis.from_url(cluster.redis_url) as cache,
        pymongo.MongoClient[dict[str, Any]](cluster.mongo_uri) as mongo,
    ):
        users = mongo.shop.users
        users.insert_one({"_id": 1, "profile": "p" * 100_000})
        client.put("lease", "holder", ttl_s=600)
        cache.mset({f"key{number}": "value" for number in range(2_000)})
        cache.move("key0", 1)
        cache.rpush("jobs", *["j" * 1_000] * 1_000)
        small_disk.fill(left=limits.DISK_RESERVE_BYTES // 2)
        wait_until(lambda: shows_full(cluster, "node1"), "the node reports a full disk")

        for _ in range(100):
            users.find_one_and_update({"_id": 1}, {"$setOnInsert": {"profile": ""}}, upsert=True)
        assert client.expire("lease", 600)
        with pytest.raises(pymongo.errors.OperationFailure, match=REFUSAL):
            users.insert_one({"_id": 2})
        with mongo.start_session() as session, pytest.raises(pymongo.errors.OperationFailure, match=REFUSAL):
            session.with_transaction(lambda session: users.insert_one({"_id": 2}, session=session))
        assert all([cache.lpop("jobs"), cache.blpop(["jobs"], 1), cache.ltrim("jobs", 0, 9), cache.flushall()])

        cluster.kill("gateway1")
        cluster.start("gateway1")
        assert users.count_documents({}) == 1


def test_watched_collection_is_read_but_no_stream_begins_at_that_time(small_disk: SmallDisk) -> None:
    with (
        Cluster(nodes=1, gateways=1, data=small_disk.path / "data") as cluster,
        pymongo.MongoClient[dict[str, Any]](cluster.mongo_uri) as mongo,
    ):
        shop = mongo.shop
        shop.users.insert_one({"_id": 1})
        shop.users.watch().close()
        small_disk.fill(left=0)
        wait_until(lambda: shows_full(cluster, "node1"), "the node reports a full disk")

        def is_refused() -> bool:
            reply = shop.command("find", "users")
            assert reply["cursor"]["firstBatch"] == [{"_id": 1}]
            return is_reading_time(stamp_of(reply["operationTime"]))

        wait_until(is_refused, "the time of a read is above the shard's horizon")
        assert shop.command("find", "users", readConcern={"level": "snapshot"})["cursor"]["firstBatch"] == [{"_id": 1}]
