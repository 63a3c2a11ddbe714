"""A `w` above the number of replicas is reported to the client."""

import asyncio
from types import SimpleNamespace

from msgspec import structs

from tests.core.coordinator.fake_cluster import FakeCluster
from zkv.core.client.admin import create_table
from zkv.documents.store.layout.keys import TABLE
from zkv.gateway.mongo.write_concern import concern_error


def refused_levels(cluster):
    async def shard_map():
        return cluster.map

    gateway = SimpleNamespace(client=SimpleNamespace(shard_map=shard_map))
    calls = {w: SimpleNamespace(command={"writeConcern": {"w": w}}, gateway=gateway) for w in (1, 2, 3, 4)}
    return [w for w, call in calls.items() if asyncio.run(concern_error(call))]


def test_replicas_count_only_when_they_exist():
    cluster = FakeCluster("n1")
    cluster.run_until(lambda: cluster.serves("default"))
    cluster.ask(structs.replace(create_table(TABLE, 7, shards=2).command, id=1))
    cluster.run_until(lambda: cluster.serves(TABLE))
    assert refused_levels(cluster) == [2, 3, 4]
    cluster.join("n2")
    cluster.join("n3")
    cluster.run_until(lambda: cluster.state.map.table(TABLE).replicas == 3)
    assert refused_levels(cluster) == [2, 3, 4]
    cluster.run_until(lambda: all(len(info.membership.voters) == 3 for info in cluster.shards_of(TABLE)), 60_000)
    assert refused_levels(cluster) == [4]
