"""The metrics and the console show findings of damage and repairs."""

from tests.core.coordinator.fake_cluster import serving_cluster
from tests.monitoring.clusters import NODES, answers_of, samples, state_with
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
