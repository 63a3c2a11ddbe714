"""Many callers of large reads complete about as many as few callers do, and do not stop another client."""

from collections import Counter
from collections.abc import Callable
from functools import partial

import pytest

from tests.sim.group_cluster import GroupCluster
from zkv.core.client import operations as op
from zkv.errors import ZkvError
from zkv.lab.sim.processes.client import SimClient
from zkv.testing.checkers.history import Recorder
from zkv.testing.links.host_links import HostLink

pytestmark = pytest.mark.slow
KEYS = [b"row%d" % number for number in range(100)]


def completed(callers: int, timeout_ms: int) -> Counter[str]:
    """Count the calls of three simulated seconds. The links carry about 100 replies of 1 MB in a second."""
    run, counts = GroupCluster(), Counter[str]()
    cluster = run.cluster
    processes = {process.name: process for process in (*cluster.nodes, *cluster.coordinators)}
    cluster.clients.append("other")
    other = SimClient(
        run.world,
        cluster.network,
        "other",
        cluster.clock("other"),
        addresses=tuple(cluster.coordinator_addresses()),
        direct=True,
        process_at=processes.__getitem__,
        recorder=Recorder(),
    )
    other.send_admin(op.mput({**dict.fromkeys(KEYS, bytes(10_000)), b"small": b"v"}), 5_000, run.results.append)
    run.wait_until(lambda: bool(run.results))
    cluster.network.shape(HostLink(2, 800))

    def repeat(name: str, client: SimClient, request: Callable[[], object]) -> None:
        def ended(result: object) -> None:
            counts[f"failed {name}" if isinstance(result, ZkvError) else name] += 1
            repeat(name, client, request)

        client.send_admin(request(), timeout_ms, ended)

    repeat("get", other, partial(op.get, b"small"))
    for _ in range(callers):
        repeat("mget", run.client, partial(op.mget, KEYS))
    run.run_for(3_000)
    return counts


@pytest.mark.parametrize("timeout_ms", [5_000, 700], ids=["all can wait", "the line outlasts the timeout"])
def test_overload_forms_a_queue(timeout_ms: int) -> None:
    few, many = completed(4, timeout_ms), completed(200, timeout_ms)
    assert many["mget"] >= 0.7 * few["mget"] > 100
    assert many["get"] >= few["get"] / 2 > 50
    assert not many["failed get"]
    assert bool(many["failed mget"]) == (timeout_ms < 2_000)
