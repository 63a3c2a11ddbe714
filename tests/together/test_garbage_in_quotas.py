"""Pages that belong to no Redis key any more do not count in `maxmemory`, on real processes."""

from collections.abc import Iterator

import pytest
import redis
from redis.crc import key_slot

from tests.cluster.waits import wait_until
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=1, gateways=1) as running:
        yield running


@pytest.mark.parametrize(
    ("database", "names"),
    [(1, ("building", "ranking")), pytest.param(2, ("ranking", "building"), marks=pytest.mark.slow)],
)
def test_a_database_has_room_after_the_eviction_of_a_renamed_key(
    cluster: Cluster, database: int, names: tuple[str, str]
) -> None:
    with cluster.client() as client, redis.Redis.from_url(cluster.redis_url, db=database) as cache:
        table = f"redis-{database}"
        client.create_table(table, "range", delimiter="/", splits=[between_slots(*names)])
        cache.hset(names[0], mapping=dict.fromkeys(range(600), "x" * 1_000))
        cache.rename(*names)
        client.set_quota(table, 400_000, "evict")
        wait_until(lambda: not cache.exists(names[1]), "the hash is evicted")
        cache.mset({f"small{number}": "x" for number in range(100)})
        wait_until(lambda: 0 < client.quotas()[table].used_bytes < 10_000, "only the small keys count")
        assert cache.dbsize() == 100
        assert len(list(client.scan(table=table))) > 200, "no sweeper has helped"


def between_slots(*names: str) -> bytes:
    return max([b"%04x/" % key_slot(name.encode()) for name in names])
