"""The consumers of a Redis stream move into pages only when no process of the last release is left."""

import pytest
import redis

from tests.cluster.released_cluster import ReleasedCluster, cluster
from tests.cluster.waits import wait_until
from zkv.client.runners import run
from zkv.gateway.redis.model.rows import metadata_key
from zkv.monitoring.upgrade_release_checks import all_have_reached

__all__ = ["cluster"]
pytestmark = [pytest.mark.cluster, pytest.mark.release]

NAMES = [b"%036d" % number for number in range(150)]


def do_job(cluster: ReleasedCluster, gateway: str) -> None:
    with redis.from_url(cluster.gateway(gateway).redis_url) as store:
        entry = store.xadd("jobs", {"a": 1})
        assert store.xreadgroup("all", NAMES[0], {"jobs": ">"})[0][1][-1][0] == entry
        assert [one["name"] for one in store.xinfo_consumers("jobs", "all")] == NAMES


@pytest.mark.timeout(300)
@pytest.mark.parametrize("last", ["gateway2", "node3"])
def test_consumers_move_after_the_last_upgrade(cluster: ReleasedCluster, last: str) -> None:
    def is_paged_after_job() -> bool:
        do_job(cluster, "gateway1")
        return NAMES[1] not in client.get(metadata_key(b"jobs"), table="redis-0")

    with redis.from_url(cluster.gateway("gateway2").redis_url) as store:
        store.xgroup_create("jobs", "all", mkstream=True)
        for name in NAMES:
            store.xgroup_createconsumer("jobs", "all", name)
    for name in sorted(cluster.old - {last}, reverse=True):
        cluster.upgrade(name)
    with cluster.client() as client:
        assert not run(client.ask, all_have_reached(client.shard_map().cluster, "0.5.0", 6))
        assert not is_paged_after_job()
        do_job(cluster, "gateway2")
        cluster.upgrade(last)
        wait_until(is_paged_after_job, "the consumers are in pages")
    assert cluster.terminate("gateway2") == 0
    cluster.old.add("gateway2")
    cluster.start("gateway2")
    with pytest.raises(redis.ResponseError, match="wrote nothing"):
        do_job(cluster, "gateway2")
    do_job(cluster, "gateway1")
