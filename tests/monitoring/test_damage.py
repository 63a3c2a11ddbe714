"""Monitoring shows damage and repairs, and no check counts a damaged replica as a copy."""

import pytest

from tests.core.coordinator.fake_cluster import serving_cluster
from tests.monitoring.clusters import NODES, answers_of, samples, state_with
from zkv.backup.obstacles import require_majorities
from zkv.errors import Unavailable
from zkv.gateway.dashboard.overview_stream import picture_of


def test_findings_and_repairs_are_shown() -> None:
    fake = serving_cluster(*NODES)
    answers = answers_of(fake)
    answers["n1"] |= {"damaged_shards": [4], "damage_found": 2, "replicas_repaired": 3}
    found, names = samples(fake, answers), ("damaged_replicas", "damage_found_total", "replicas_repaired_total")
    assert [found[f'zkv_{name}{{process="n1"}}'] for name in names] == [1, 2, 3]
    summary = picture_of(state_with(fake, answers)).summary
    assert summary["nodes"][0]["conditions"] == ["findings of damage: 2", "replicas repaired: 3"]
    assert any("n1 has damaged rows in shard 4" in line for line in summary["warnings"])


@pytest.mark.rule(77)
@pytest.mark.parametrize("damaged", range(4))
def test_damaged_replicas_are_no_copies(damaged: int) -> None:
    fake = serving_cluster(*NODES)
    fake.damaged, shards = set(NODES[:damaged]), sorted(fake.state.map.shards)
    fake.run(1_000)
    answers = answers_of(fake)
    for node in fake.damaged:
        answers[node] |= {"damaged_shards": shards}
    state = state_with(fake, answers)
    coordinator = next(one for one in answers.values() if one.get("leading") is True)
    assert state.under_replicated == coordinator["below_replicas"] == (shards if damaged else [])
    assert coordinator["without_majority"] == (shards if damaged == 3 else [])
    require_majorities(state.map.snapshot(), state.statuses, ["default" if damaged < 2 else "another"])
    if damaged >= 2:
        with pytest.raises(Unavailable, match=r"is damaged on n1 and n2.*zkv recover cluster"):
            require_majorities(state.map.snapshot(), state.statuses, ["default"])
