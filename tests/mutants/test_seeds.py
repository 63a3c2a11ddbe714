"""Each seed of the simulator that is recorded as the catch of a mutant is a witness of that mutant's rule."""

import pytest

from tests.mutants.record import Seed, catching_seeds
from tests.mutants.seeds import first_failure, plan_of

pytestmark = pytest.mark.slow
SEEDS = [
    pytest.param(seed, id=seed.id, marks=pytest.mark.rule(*own, cases=[seed.id]))
    for seed, own in catching_seeds().items()
]


@pytest.mark.parametrize("seed", SEEDS)
def test_seed_that_catches_a_mutant_passes(seed: Seed) -> None:
    assert first_failure(seed.number, 1, plan_of(seed.kinds)) is None
