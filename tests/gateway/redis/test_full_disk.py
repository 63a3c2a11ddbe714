"""Reads and FLUSHALL work on a full disk, also those that need a commit or a snapshot."""

import pytest
import redis

from tests.cluster.full_disks import shows_full
from tests.cluster.waits import wait_until
from tests.small_disk import SmallDisk
from zkv import limits
from zkv.testing import Cluster

pytestmark = [pytest.mark.cluster, pytest.mark.release]


def test_reads_of_missing_keys_in_several_shards(small_disk: SmallDisk) -> None:
    with Cluster(nodes=1, gateways=1, data=small_disk.path / "data") as cluster, cluster.client() as client:
        client.create_table("redis-0", "range", delimiter=b"/", splits=[b"2000/"])
        with redis.Redis.from_url(cluster.redis_url) as cache:
            cache.set("present", "1")
            cache.hset("hash", mapping={"kept": 1, "brief": 2})
            cache.hexpire("hash", 5, "brief")
            small_disk.fill(left=limits.DISK_RESERVE_BYTES // 2)
            wait_until(lambda: shows_full(cluster, "node1"), "the node reports a full disk")
            with pytest.raises(redis.exceptions.OutOfMemoryError):
                cache.set("refused", "1")
            for count in (20, 1_500):
                keys = ["present", *map(str, range(count))]
                pipeline = cache.pipeline(transaction=False)
                for key in keys:
                    pipeline.get(key)
                assert cache.mget(keys) == pipeline.execute() == [b"1", *[None] * count]
            assert cache.eval("return redis.call('GET', 'present')", 0) == b"1"
            wait_until(lambda: cache.hkeys("hash") == [b"kept"], "the field has expired")
            assert (cache.flushall(), cache.get("present")) == (True, None)
