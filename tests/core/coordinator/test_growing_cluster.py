"""After three loaded nodes have become twelve, the writes spread over all of them, and then the shards stay."""

import pytest

from tests.core.coordinator.growing_cluster import HOUR_S, TENANTS, GrowingCluster, grow


@pytest.mark.slow
@pytest.mark.parametrize("later_s", [120, pytest.param(HOUR_S, marks=pytest.mark.release)])
def test_writes_spread_within_three_minutes(later_s: int) -> None:
    growth = grow(idle_shards=0, after_s=180, later_s=later_s)
    assert min(growth.writes, growth.work) >= 10
    assert (growth.later_moves, growth.later_splits) == (0, 0)


def test_writes_of_tenants_stay_in_one_shard_while_each_node_has_a_replica() -> None:
    cluster = GrowingCluster(0, 1, TENANTS)
    cluster.advance(60)
    assert cluster.busy_shards() == 1


@pytest.mark.slow
@pytest.mark.parametrize("later_s", [120, pytest.param(HOUR_S, marks=pytest.mark.release)])
def test_tenants_spread_over_few_shards_and_then_stay(later_s: int) -> None:
    growth = grow(idle_shards=0, after_s=480, later_s=later_s, keys=TENANTS)
    assert 12 <= growth.shards <= 16
    assert min(growth.writes, growth.work) >= 9.5
    assert (growth.later_moves, growth.later_splits, growth.later_transfers) == (0, 0, 0)


@pytest.mark.release
def test_writes_spread_beside_large_idle_shards() -> None:
    growth = grow(idle_shards=40, after_s=HOUR_S)
    assert min(growth.writes, growth.work) >= 9
    assert (growth.later_moves, growth.later_splits) == (0, 0)
