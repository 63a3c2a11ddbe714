"""What the processes of a fake cluster would answer, and the metrics that a gateway makes of it."""

import re
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from tests.core.coordinator.fake_cluster import FakeCluster, status_of
from tests.core.node_statistics import node
from zkv.core.prometheus import Metrics
from zkv.monitoring.cluster_state import ClusterState, state_of
from zkv.monitoring.gateways import Gateway, GatewayReport
from zkv.monitoring.metrics import add_cluster
from zkv.monitoring.problems import find_problems

NODES = ("n1", "n2", "n3")
COORDINATORS = ("c1", "c2", "c3")
Answers = dict[str, Any]


def gateway(name: str, silent_s: float = 0.0, port: int = 7480, **fields: Any) -> Gateway:
    return Gateway(GatewayReport(name, "0.3.0", {"http": (f"{name}:{port}",)}, **fields), silent_s)


def answers_of(fake: FakeCluster, *dead: str) -> Answers:
    """The first coordinator leads, if a majority runs. A client knows the coordinators by their addresses."""
    running = [name for name in COORDINATORS if name not in dead]
    members = [
        {"name": name, "address": f"{name}:7400", "role": "voter", "state": "silent" if name in dead else "up"}
        for name in COORDINATORS
    ]
    found: Answers = {
        f"{name}:7400": status_of(fake)
        | {"coordinator": name, "coordinators": members, "leading": len(running) > 1 and name == running[0]}
        | {"version": "0.3.0"}
        for name in running
    }
    for name in NODES:
        replica = {"term": 0, "rows": 5, "bytes": 100, "applied": 10, "role": "follower"}
        shards = {str(info.shard): dict(replica) for info in fake.map.shards}
        found[name] = (
            None if name in dead else node() | {"shards": shards, "version": "0.3.0", "certificate_expiry_s": None}
        )
    return found


def state_with(fake: FakeCluster, answers: Answers, gateways: Sequence[Gateway] = (), **fields: Any) -> ClusterState:
    return replace(state_of(answers, fake.map), gateways=list(gateways), **fields)


def failures(state: ClusterState) -> list[str]:
    """What makes `zkv health` fail, without the remedies."""
    return [problem.what for problem in find_problems(state) if problem.kind.fails]


def samples(fake: FakeCluster, answers: Answers, gateways: Sequence[Gateway] = (), **fields: Any) -> dict[str, float]:
    metrics = Metrics()
    add_cluster(metrics, answers, state_with(fake, answers, gateways, **fields))
    return parsed(metrics.text())


def parsed(text: str) -> dict[str, float]:
    """The value of each series. None may be there twice."""
    found = re.findall(r"^(zkv_.+) (\S+)$", text, re.MULTILINE)
    assert len(dict(found)) == len(found)
    return {series: float(value) for series, value in found}
