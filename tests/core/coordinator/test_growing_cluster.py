"""After three loaded nodes have become twelve, the writes spread over all of them, and then the shards stay."""

import pytest

from tests.core.coordinator.growing_cluster import HOUR_S, grow


@pytest.mark.slow
@pytest.mark.parametrize("later_s", [120, pytest.param(HOUR_S, marks=pytest.mark.release)])
def test_writes_spread_within_three_minutes(later_s: int) -> None:
    growth = grow(idle_shards=0, after_s=180, later_s=later_s)
    assert min(growth.writes, growth.work) >= 10
    assert (growth.later_moves, growth.later_splits) == (0, 0)


@pytest.mark.release
def test_writes_spread_beside_large_idle_shards() -> None:
    growth = grow(idle_shards=40, after_s=HOUR_S)
    assert min(growth.writes, growth.work) >= 9
    assert (growth.later_moves, growth.later_splits) == (0, 0)
