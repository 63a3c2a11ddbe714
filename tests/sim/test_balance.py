"""The range balancer in simulation: placement converges, stays stable, and ignores short-term load changes."""

from itertools import count

import pytest

from zkv.core.placement.range_balancer import BalancerSettings
from zkv.lab.sim.balance import ROUND_MS, BalanceScenario, BalanceSimulation, hours, outcome

SMALL = BalanceScenario(nodes=20, shards=400, still=1.0, moving=1.0, rest=1.0)
HOUR = 3_600_000 // ROUND_MS


def balanced_simulation(day: BalanceScenario = SMALL) -> BalanceSimulation:
    """A simulation after an hour of constant load."""
    simulation = BalanceSimulation(day)
    for _ in range(HOUR):
        simulation.step()
    return simulation


@pytest.mark.slow
def test_unbalanced_cluster_converges() -> None:
    simulation = BalanceSimulation(SMALL)
    hours_seen = tuple(hours(simulation))
    assert hours_seen[0].bytes_least == hours_seen[0].requests_least == 0  # four of twenty nodes have just joined
    assert min(hours_seen[0].bytes_most, hours_seen[0].requests_most) > 1.4
    result = outcome(simulation, hours_seen)
    for hour in hours_seen[1:]:
        assert hour.bytes_most <= 1.2
        assert hour.bytes_least >= 0.8
    assert hours_seen[-1].requests_most <= 1.2 * max(1.0, result.largest)
    assert hours_seen[-1].requests_least >= 0.75
    assert (result.moved_hot, result.back) == (0, 0)
    assert hours_seen[1].moves >= 100  # the four new nodes need a fifth of the bytes of 1,200 replicas
    assert hours_seen[1].bytes_moved <= 0.22 * result.bytes_held  # hardly more than that fifth
    assert hours_seen[2].moves <= 20
    assert result.last_move_s <= 1_800


@pytest.mark.release  # the next test has the same errors in its reports
def test_constant_load_causes_no_moves() -> None:
    """Leaders report load with an error of 10 %, which must not cause moves."""
    simulation = balanced_simulation()
    before = (simulation.count.moves, simulation.count.handovers)
    for _ in range(HOUR):
        simulation.step()
    assert (simulation.count.moves, simulation.count.handovers) == before
    assert before[0] > 0


@pytest.mark.release
def test_alternating_load_causes_no_moves() -> None:
    """Two halves of the shards take turns: one has nine times the load of the other."""
    simulation = balanced_simulation()
    first_half, second_half = (
        [9.0 if number % 2 == half else 1.0 for number in range(SMALL.shards)] for half in (0, 1)
    )
    moves: list[int] = []
    for step in count():
        simulation.ask([part * 500 for part in (first_half if step * ROUND_MS // 1_000 // 240 % 2 else second_half)])
        simulation.step()
        if step % HOUR == HOUR - 1:
            moves.append(simulation.count.moves)
        if step == 2 * HOUR:
            break
    assert simulation.past.hot == 0
    assert moves[-1] == moves[0]  # the balancer first learns the average; after that, it moves nothing


@pytest.mark.release
def test_shard_moves_once_per_cooling_time() -> None:
    """The hot quarter changes every half hour, slowly enough for the balancer to follow."""
    simulation = BalanceSimulation(SMALL, BalancerSettings(move_cooldown_ms=600_000))
    for step in range(2 * HOUR):
        hot = step * ROUND_MS // 1_800_000 % 4
        simulation.ask([2_000.0 if number % 4 == hot else 100.0 for number in range(SMALL.shards)])
        simulation.step()
    assert simulation.past.hot == 0
    assert max(simulation.spread(stored=True)) <= 1.3


@pytest.mark.slow
def test_equal_seeds_give_equal_results() -> None:
    day = BalanceScenario(nodes=8, shards=60, still=0.0, moving=1.0, rest=0.0, zones=4)
    first, repeated, other = (
        tuple(
            hours(
                BalanceSimulation(
                    BalanceScenario(nodes=8, shards=60, still=0.0, moving=1.0, rest=0.0, zones=4, seed=seed)
                )
            )
        )
        for seed in (day.seed, day.seed, 2)
    )
    assert first == repeated
    assert first != other


@pytest.mark.release
@pytest.mark.parametrize(("seed", "nodes", "skew"), [(2, 6, 1.0), (19, 20, 0.6)])
def test_noisy_load_above_fair_share_causes_few_moves(seed: int, nodes: int, skew: float) -> None:
    """There are few shards, one exceeds a node's fair share, and reported loads are wrong by up to 30 %.

    Leadership transfers must not follow the last report, or they would continue for ever.
    """
    simulation = balanced_simulation(
        BalanceScenario(seed=seed, nodes=nodes, shards=50, zones=3, skew=skew, requests=100_000.0, noise=0.3)
    )
    simulation.count.moves = simulation.count.handovers = 0
    for _ in range(2 * HOUR):
        simulation.step()
    assert simulation.largest > 1.2
    assert simulation.count.moves <= 2
    assert simulation.count.handovers <= 5
