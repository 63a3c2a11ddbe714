"""The real coordinator with modelled nodes: each event has its result, also if decisions take several turns."""

import time

import pytest

from zkv import limits
from zkv.ids import NodeId
from zkv.lab.sim.capacity.events import CapacitySimulation


@pytest.mark.rule(57)
@pytest.mark.slow
def test_events_have_their_results_with_work_in_slices(monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in {"SHARDS_PER_TURN": 10, "MAP_BYTES_PER_TURN": 1, "REGISTRATION_MAP_BYTES_MAX": 0}.items():
        monkeypatch.setattr(limits, name, value)
    simulation = CapacitySimulation(nodes=8, shards=80, seed=1, cpu_s=time.process_time)
    turns = {cost.event: cost.turns for cost in simulation.costs()}
    counts = simulation.state.map.voter_counts
    assert turns["clients fetch the map"] >= 20
    assert turns["status"] >= 16
    assert counts[NodeId("n0")] == counts[NodeId("n1")] == 0 < counts[NodeId("n8")]
    assert len(simulation.state.map.shards) == 81
