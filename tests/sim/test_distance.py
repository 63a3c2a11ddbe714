"""Runs on links with distance and bandwidth."""

from pathlib import Path
from random import Random

import pytest

from tools import round_trips
from zkv.core.raft.election import ElectionTimer, ReplicaOrigin
from zkv.core.raft.election_gate import ElectionGate
from zkv.core.raft.ready import Timing
from zkv.lab.sim.distance import draw_link
from zkv.lab.sim.environment.world import SECOND, World
from zkv.lab.sim.faults.swarm import FAULT_KINDS
from zkv.lab.sim.plan import NetworkName, Plan
from zkv.lab.sim.run import Run, simulate
from zkv.testing.checkers.sent_once import Traffic, excess_traffic
from zkv.testing.links.host_links import LOOPBACK

MIB = 1 << 20


def test_only_higher_seeds_draw_a_network() -> None:
    assert {draw_link(World(seed), Plan()) for seed in range(900, 1_000)} == {LOOPBACK}
    assert len({draw_link(World(seed), Plan()) for seed in range(1_000, 1_100)}) == 5


def test_bytes_that_are_sent_twice_are_reported() -> None:
    (failure,) = excess_traffic(Traffic(0, 0, 0), Traffic(8 * MIB, 5 * MIB, 8 * MIB))
    assert "from the client" in failure


@pytest.mark.slow
@pytest.mark.parametrize("network", ["zones", "regions", "thin", "far"])
def test_run_without_faults_has_no_election_and_sends_its_bytes_once(network: NetworkName) -> None:
    assert simulate(1, Plan(burst_ms=1_000, quiet=True, without=FAULT_KINDS, network=network)).failures == []


@pytest.mark.slow
def test_election_fails_a_run_without_faults() -> None:
    run = Run(1, Plan(quiet=True, clients=1, without=FAULT_KINDS), None)
    node = run.cluster.nodes[0]
    run.world.at(4 * SECOND, node.pause)
    run.world.at(8 * SECOND, node.resume)
    run.go()
    assert any("elections have begun" in failure for failure in run.report.failures)


def test_campaigns_lose_their_places_at_different_times() -> None:
    """Otherwise distant nodes serve their queues of campaigns in step, and split the votes each time."""
    gate = ElectionGate(Timing())
    for replica in range(10):
        timer = ElectionTimer(Timing(), Random(replica), 0, origin=ReplicaOrigin.RESTARTED, only_voter=False)
        assert gate.admits(replica, timer, None)
    assert max(gate.running.values()) - min(gate.running.values()) > 100


@pytest.mark.slow
def test_manual_has_the_measured_round_trips() -> None:
    page = Path(__file__).parents[2] / "docs/operate/networks.md"
    assert round_trips.table() in page.read_text(), "copy the output of `python -m tools.round_trips`"
