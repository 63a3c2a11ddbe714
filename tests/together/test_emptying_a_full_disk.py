"""Workers and gateways can delete what fills a disk, on real processes."""

from typing import Any

import pymongo
import pytest
import redis

from tests.cluster.full_disks import shows_full
from tests.cluster.waits import wait_until
from tests.small_disk import SmallDisk
from zkv import limits
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster


def test_jobs_keys_and_documents_can_be_deleted(small_disk: SmallDisk) -> None:
    with (
        Cluster(nodes=1, gateways=1, data=small_disk.path / "data") as cluster,
        cluster.client(timeout_s=30) as client,
        redis.Redis.from_url(cluster.redis_url) as cache,
        pymongo.MongoClient[dict[str, Any]](cluster.mongo_uri) as mongo,
        client.lock("cleanup", ttl_s=60) as lock,
    ):
        mail, people = client.queue("mail"), mongo.shop.people
        mail.put("hello")
        cache.set("old", "value")
        people.create_index("name", unique=True)
        people.insert_many([{"_id": number, "name": f"n{number}"} for number in range(5)])
        small_disk.fill(left=limits.DISK_RESERVE_BYTES // 2)
        wait_until(lambda: shows_full(cluster, "node1"), "the node reports a full disk")

        lock.extend()
        job = mail.claim(timeout_s=20)
        assert job is not None
        job.ack()
        refused, value = cache.pipeline(transaction=False).set("new", 1).get("old").execute(raise_on_error=False)
        assert (type(refused), value) == (redis.OutOfMemoryError, b"value")
        refused, count = cache.pipeline(transaction=False).set("new", 1).delete("old").execute(raise_on_error=False)
        assert (type(refused), count) == (redis.OutOfMemoryError, 1)
        assert people.delete_many({"_id": {"$lt": 3}}).deleted_count == 3
        people.drop()
        assert (mail.counts(), mongo.shop.list_collection_names()) == ((0, 0, 0, 0), [])
