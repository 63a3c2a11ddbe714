"""A hash table and a Redis database spread over more shards, on real processes."""

from collections.abc import Iterator
from itertools import count, islice
from pathlib import Path

import pytest
import redis

import zkv
from tests.cluster.waits import wait_until
from zkv.cli.main import run
from zkv.core.client import admin
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shardmap.shard_map import ShardMap
from zkv.core.shardmap.slots import key_at
from zkv.testing import Cluster

pytestmark = [pytest.mark.cluster, pytest.mark.release]

ROWS = {b"row%d" % number: bytes(3_000) for number in range(1_000)}


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(gateways=1) as running:
        yield running


def shards(client: zkv.Client, table: str) -> tuple[ShardDescriptor, ...]:
    shard_map = ShardMap(client.shard_map())
    return shard_map.shards_of(shard_map.tables_by_name[table].table)


def test_cursors_and_backups_survive_splits_by_size_and_merges(cluster: Cluster, tmp_path: Path) -> None:
    with cluster.client(timeout_s=30) as client:
        client.create_table("grown", shards=1)
        before_writes = client.watch("", table="grown").cursor
        client.mput(ROWS, table="grown")
        scan = client.scan(table="grown")
        first = [key for key, _ in islice(scan, 200)]

        def check_cursors() -> None:
            assert sorted(first + [key for key, _ in client.scan(table="grown", cursor=scan.cursor)]) == sorted(ROWS)
            changes = client.watch("", table="grown", after=before_writes, timeout_s=2)
            assert sorted(change.key for change in changes) == sorted(ROWS)

        client.ask(admin.set_split_size(1024 * 1024)).result()
        wait_until(lambda: len(shards(client, "grown")) >= 4, "the table has split by size", within_s=60)
        client.ask(admin.set_split_size(0)).result()
        check_cursors()
        assert run(["backup", str(tmp_path / "backup"), "--address", cluster.address]) == 0
        while len(present := shards(client, "grown")) > 1:
            client.merge_shards("grown", key_at(present[1]))
        check_cursors()
        assert run(["restore", str(tmp_path / "backup"), "--replace", "--address", cluster.address]) == 0
        assert dict(client.scan(table="grown")) == ROWS
        assert len(shards(client, "grown")) >= 4


def test_writes_with_a_ttl_split_a_redis_database_until_each_node_leads(cluster: Cluster) -> None:
    with cluster.client(timeout_s=30) as client, redis.Redis.from_url(cluster.redis_url) as gateway:
        client.ask(admin.set_gathering(is_on=False)).result()
        client.ask(admin.set_load_split(20, 0)).result()
        numbers = count()

        def is_spread() -> bool:
            pipeline = gateway.pipeline(transaction=False)
            for number in islice(numbers, 100):  # with one hash tag, a split does not make the pipeline dearer
                pipeline.set(f"{{user{number // 100}}}session{number}", "data", ex=600)
            assert all(pipeline.execute())
            return len({leader.node for info in shards(client, "redis-0") if (leader := info.leader_member())}) == 3

        wait_until(is_spread, "each node leads a shard of the database", within_s=120)
        assert len(list(gateway.scan_iter(count=1_000))) == next(numbers)
