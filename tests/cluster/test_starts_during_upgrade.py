"""Change streams begin at the times of either release, on the gateways of either release."""

from contextlib import ExitStack
from itertools import product
from typing import Any

import pymongo
import pytest
from bson import Timestamp

from tests.cluster.released_cluster import GATEWAYS, ReleasedCluster, cluster

__all__ = ["cluster"]
pytestmark = [pytest.mark.cluster, pytest.mark.release]

SERVERS = ("coordinator", "node1", "node2", "node3")


def take_times(giver: Any, other: Any, name: str) -> dict[str, Timestamp]:
    """Return each kind of time from one gateway. Both gateways then write, and the stream must have 1 to 3."""
    giver.create_collection(name)
    other[name].watch().close()
    with giver[name].watch() as stream:
        giver[name].insert_one({"_id": 0})
        ping = giver.command("ping")
        times = {"ping": ping["operationTime"], "cluster": ping["$clusterTime"]["clusterTime"]}
        times["read"] = giver.command("find", name)["operationTime"]
        times["snapshot"] = giver.command("find", name, readConcern={"level": "snapshot"})["cursor"]["atClusterTime"]
        written = giver.command("insert", name, documents=[{"_id": 1}])
        times["write"], times["event"] = written["operationTime"], [next(stream), next(stream)][1]["clusterTime"]
    with other.client.start_session() as session:
        session.advance_cluster_time(written["$clusterTime"])
        other[name].insert_one({"_id": 2}, session=session)
        session.with_transaction(lambda _: other[name].insert_one({"_id": 3}, session=session))
    return times


def ids_from(watched: Any, time: Timestamp) -> list[int] | str:
    found: list[int] = []
    try:
        with pymongo.timeout(30), watched.watch(start_at_operation_time=time) as stream:
            while 3 not in found:
                found.append(next(stream)["documentKey"]["_id"])
    except pymongo.errors.OperationFailure as error:
        return str(error)[:130]
    return found


@pytest.mark.parametrize(
    "phases",
    [(SERVERS, GATEWAYS[:1], GATEWAYS[1:]), ((*SERVERS[:2], GATEWAYS[0]), (SERVERS[2], GATEWAYS[1]), SERVERS[3:])],
    ids=["nodes first", "host by host"],
)
def test_each_gateway_begins_at_the_times_of_all(cluster: ReleasedCluster, phases: tuple[tuple[str, ...], ...]) -> None:
    times: dict[str, dict[str, Timestamp]] = {}
    wrong = []
    for phase, processes in enumerate(phases):
        for process in processes:
            cluster.upgrade(process)
        with ExitStack() as stack:
            ports = [cluster.gateway(name).mongo_port for name in GATEWAYS]
            clients = [pymongo.MongoClient("127.0.0.1", port, directConnection=True) for port in ports]
            shops = [stack.enter_context(client).shop for client in clients]
            for giver in (0, 1):
                name = f"phase{phase}_gateway{giver}"
                times[name] = take_times(shops[giver], shops[1 - giver], name)
            for name, reader in product(times, (0, 1)):
                for kind, time in times[name].items():
                    found = ids_from(shops[reader][name], time)
                    if found != [1, 2, 3] and (found != [0, 1, 2, 3] or kind in ("write", "event")):
                        wrong.append(f"{kind} of {name}, on gateway {reader} in phase {phase}: {found}")
    assert not wrong, "\n".join(wrong)
