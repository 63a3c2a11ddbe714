"""A stream from the time of a query that a copy has answered misses nothing, on simulated nodes (rule 96)."""

import pytest

from tests.sim.calm_cluster import CalmCluster
from zkv.core.formats.documents import DOCUMENTS
from zkv.documents.store.changes.cluster_time import is_reading_time, stamp_of
from zkv.lab.loads.driver import DATABASE

pytestmark = [pytest.mark.slow, pytest.mark.interpreted]

FIND = {"find": "orders"}


@pytest.fixture
def calm(request):
    """The first gateway has copied the orders by itself."""
    cluster = CalmCluster()
    if getattr(request, "param", "") == "sharded":
        cluster.command(shardCollection=f"{DATABASE}.orders", key={"_id": "hashed"}, **{"$db": "admin"})
        cluster.pass_s(10)
        assert len(cluster.shards_of(DOCUMENTS)) > 2
    cluster.insert("orders", 0)
    cluster.command(profile=2)
    for _ in range(20):
        cluster.command(**FIND)
    assert last_plan(cluster) == "COPY"
    cluster.watch("orders", 1)
    cluster.pass_s(3)
    yield cluster
    cluster.processes.end([])


def last_plan(calm: CalmCluster) -> str:
    records = calm.command(find="system.profile", filter={"command.find": "orders"})["cursor"]["firstBatch"]
    return records[-1]["planSummary"]


@pytest.mark.rule(96, cases=["plain"])
@pytest.mark.parametrize("calm", ["plain", "sharded"], indirect=True)
def test_write_that_is_proposed_before_the_query(calm: CalmCluster) -> None:
    calm.command(**FIND)
    calm.separate_replicas({one.shard for one in calm.shards_of(DOCUMENTS)}, wait_s=0)
    write = calm.processes.begin(calm.sessions[1].command({"insert": "orders", "documents": [{"_id": 1}]}))
    calm.pass_s(0.03)
    read = calm.processes.begin(calm.sessions[0].command(FIND))
    calm.pass_s(0.03)
    assert not write.done()
    for node in calm.cluster.nodes:
        del node.node.host.step, node.node.host.append_by_shortcut
    reply, _ = map(calm.processes.wait_for, (read, write))
    later = calm.changed_ids(calm.watch("orders", startAtOperationTime=reply["operationTime"]))
    assert ([one["_id"] for one in reply["cursor"]["firstBatch"]] + later, last_plan(calm)) == ([0, 1], "COPY")


def test_idle_shard_gives_an_exact_time_and_full_disks_give_none(calm: CalmCluster) -> None:
    time = calm.command(**FIND)["operationTime"]
    assert last_plan(calm) == "COPY"
    calm.insert("orders", 1)
    assert calm.changed_ids(calm.watch("orders", startAtOperationTime=time)) == [1]
    calm.pass_s(3)
    calm.fill_disks()
    assert is_reading_time(stamp_of(calm.command(**FIND)["operationTime"]))
    assert last_plan(calm) == "COPY"
