"""`catches.json`: the test or the seed of the simulator that has caught each mutant."""

import json
from collections import defaultdict
from pathlib import Path
from typing import NamedTuple

from tests.mutants.catalogue import MUTANTS

SEED = "simulator, seed "
SEED_TEST = "tests/mutants/test_seeds.py::test_seed_that_catches_a_mutant_passes"
_PATH = Path(__file__).with_name("catches.json")


class Seed(NamedTuple):
    """A run of the simulator. `kinds` select its plan."""

    number: int
    kinds: tuple[str, ...]

    @property
    def id(self) -> str:
        return "-".join([*self.kinds, str(self.number)])


def catches() -> dict[str, str]:
    return json.loads(_PATH.read_text())


def add_catch(name: str, by: str) -> None:
    """Write the catch into the record, and remove the entries of mutants that no longer exist."""
    recorded = catches() | {name: by}
    current = {mutant.name: recorded[mutant.name] for mutant in MUTANTS if mutant.name in recorded}
    _PATH.write_text(json.dumps(current, indent=2) + "\n")


def catching_seeds() -> dict[Seed, set[str]]:
    """Return the recorded seeds, each with the rules of the mutants that it catches."""
    recorded, seeds = catches(), defaultdict(set)
    for mutant in MUTANTS:
        if (by := recorded.get(mutant.name, "")).startswith(SEED):
            seeds[Seed(int(by.removeprefix(SEED)), mutant.kinds)].update(mutant.rules)
    return dict(seeds)
