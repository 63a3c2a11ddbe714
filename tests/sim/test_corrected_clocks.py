"""Change streams begin at a copy after all clocks were hours ahead (rule 98)."""

from collections.abc import Iterator

import pytest

from tests.sim.calm_cluster import CalmCluster
from zkv.lab.sim.crossed.gateways.stream_times import STREAM_TIMES
from zkv.lab.sim.crossed.gateways.wrong_clocks import CORRECTED_CLOCKS
from zkv.lab.sim.plan import Plan
from zkv.lab.sim.run import simulate

pytestmark = pytest.mark.slow


@pytest.fixture
def calm() -> Iterator[CalmCluster]:
    """A cluster that keeps the changes of `orders`, a moment after the correction of its clocks."""
    calm = CalmCluster()
    calm.insert("orders", 0)
    calm.watch(1)
    for ahead_s in (8 * 3_600, 0):
        for process in (*calm.cluster.servers(), *[one.process for one in calm.processes.gateways]):
            process.clock.ahead_s = ahead_s
        calm.pass_s(2)
        time = calm.insert("orders", 100 + ahead_s)["operationTime"]
        assert time.time > calm.world.wall_s() + 3_600
    yield calm
    calm.processes.end([])


@pytest.mark.parametrize("is_dropped", [False, True])
def test_stream_from_a_copy_has_the_next_write_first(calm: CalmCluster, is_dropped: bool) -> None:
    if is_dropped:
        calm.command(drop="orders")
    passed_on = {"$clusterTime": calm.insert("orders", 1)["$clusterTime"]}
    time = calm.command(find="orders", **passed_on)["operationTime"]
    calm.insert("orders", 2)
    assert calm.changed_ids(calm.watch("orders", 1, startAtOperationTime=time), 1) == [2]


def test_commit_times_do_not_stand_still(calm: CalmCluster) -> None:
    first = calm.insert("orders", 1)["operationTime"]
    calm.pass_s(6)
    calm.command(find="orders")
    assert 2 <= calm.insert("orders", 2)["operationTime"].time - first.time <= 4


def test_crossed_run_follows_a_new_copy() -> None:
    report = simulate(1, Plan(crossed=True, include=(STREAM_TIMES, CORRECTED_CLOCKS), network="loopback"))
    assert (report.result, report.failures) == ("passed", [])
    assert report.coverage[STREAM_TIMES][CORRECTED_CLOCKS] > 0
    assert report.outcomes[f"{STREAM_TIMES} new copies followed"] == 1
