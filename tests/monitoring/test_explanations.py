"""`zkv explain` for range tables that the balancer moves, on a fake cluster."""

import msgspec
import pytest

from tests.core.coordinator.fake_cluster import status_of
from tests.core.coordinator.range_cluster import RangeCluster, with_new_node
from zkv import limits
from zkv.core.coordinator.schedulers.range_balance import EVERY_MS, FIRST_MS
from zkv.core.protocol.settings import SetSettings
from zkv.core.shardmap.shard_map import ShardMap
from zkv.monitoring.cluster_state import ClusterState, heartbeat_ages
from zkv.monitoring.explanations import Explanations
from zkv.monitoring.process_status import CoordinatorStatus


def explanations(fake: RangeCluster) -> Explanations:
    coordinator = msgspec.convert(status_of(fake), CoordinatorStatus)
    return Explanations(
        ClusterState(ShardMap(fake.map), {}, ["coordinator"], [], coordinator, heartbeat_ages([coordinator]))
    )


def test_explain_shows_node_load_and_shard_cooldown() -> None:
    fake = with_new_node()
    fake.run(FIRST_MS + EVERY_MS)
    text = "\n".join(explanations(fake).node("n4"))
    assert "bytes in range tables: 0." in text
    assert "of its fair share, to be balanced" in text
    assert "requests/s as leader: " in text
    moved = fake.plans[0].shard
    text = "\n".join(explanations(fake).shard(moved))
    assert "100 requests/s, long-term average 100; it splits after some time above 1000" in text
    assert "; it moved recently and stays for 2" in text
    other = next(info.shard for info in fake.shards_of("ordered") if info.shard not in {p.shard for p in fake.plans})
    assert "above 1000; the balancer may move it" in "\n".join(explanations(fake).shard(other))


def test_explain_reports_disabled_balancer() -> None:
    fake = with_new_node()
    fake.run(FIRST_MS)
    fake.ask(SetSettings(70, {"balance": 0}))
    fake.run(1_000)
    shard = fake.shards_of("ordered")[0].shard
    assert "; the balancer is off" in "\n".join(explanations(fake).shard(shard))


def test_explain_states_the_present_split_size(monkeypatch: pytest.MonkeyPatch) -> None:
    fake = with_new_node()
    shard = fake.shards_of("default")[0].shard
    assert f"it splits above {limits.SPLIT_BYTES} bytes" in "\n".join(explanations(fake).shard(shard))
    monkeypatch.setattr(limits, "SPLIT_DOUBLING_SHARDS_MAX", len(fake.map.shards))
    assert f"it splits above {2 * limits.SPLIT_BYTES} bytes" in "\n".join(explanations(fake).shard(shard))
