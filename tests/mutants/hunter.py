"""Finds the test or the seed of the simulator that catches a mutant: it fails with the fault and passes without it."""

import json
import os
import re
import subprocess
import sys
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from tests.mutants.mutant import Mutant, OutdatedMutant, copy_tree
from tests.mutants.record import SEED

_LIMIT_S = 1_800.0  # for one process of pytest or of the simulator
_UNKNOWN_NAME = re.compile(r"NameError|AttributeError: (?!'NoneType')")
_FAILED_TEST = re.compile(r"^(?:FAILED|ERROR) (\S+?::[^\s\[]+(?:\[.*?\])?)(?: - |$)", re.MULTILINE)


class NoVerdict(Exception):
    """A run shows neither that the mutant is caught nor that it survives."""


@dataclass(frozen=True, slots=True)
class Catch:
    """The result for one mutant. `by` is the seed or test that catches it, or empty."""

    mutant: str
    rule: str
    by: str
    seconds: float
    said: str


class Hunter:
    """Runs mutants one after the other in one copy of the tree, so that Python compiles each module only once.

    A `seeds` above 0 replaces the number of seeds of every mutant, and no tests run. With `confirms`, a test must fail
    with the fault a second time, after it has passed without it. That excludes a failure by chance.
    """

    def __init__(self, copy: Path, seeds: int = 0, *, confirms: bool = False) -> None:
        copy_tree(copy)
        self._copy = copy
        self._seeds = seeds
        self._confirms = confirms
        self._passing: set[tuple[str, tuple[str, ...]]] = set()  # what has passed without a fault, and its kinds

    def hunt(self, mutant: Mutant, recorded: str = "", witnesses: Sequence[str] | None = None) -> Catch:
        """Try the `recorded` seed or test, then the tests that the mutant names, then its seeds.

        If `witnesses` are given, only these tests count.
        """
        began_s = time.monotonic()
        try:
            with mutant.applied(self._copy):
                if witnesses is None:
                    by, said = self._search(mutant, recorded)
                else:
                    by, said = self._search_witnesses(mutant, recorded, witnesses)
            if by:
                self._check_without_fault(by, mutant.kinds)
                self._confirm(mutant, by)
        except OutdatedMutant as error:
            by, said = "", f"does not fit the tree: {error}"
        except (NoVerdict, subprocess.TimeoutExpired) as error:
            by, said = "", str(error)
        return Catch(mutant.name, mutant.rule, by, time.monotonic() - began_s, said)

    def _search(self, mutant: Mutant, recorded: str) -> tuple[str, str]:
        """Return what fails first, and a detail for the report."""
        if not self._seeds:
            if recorded and self._still_fails(recorded, mutant.kinds):
                return recorded, "as recorded"
            if mutant.tests and (failed_test := self._failed_test(*mutant.tests)):
                return failed_test, mutant.why
        count = self._seeds or mutant.seeds
        return self._failed_seed(1, count, mutant.kinds) or ("", f"not in {count} seeds; {mutant.why}")

    def _search_witnesses(self, mutant: Mutant, recorded: str, witnesses: Sequence[str]) -> tuple[str, str]:
        is_witness = recorded.startswith(SEED) or recorded in witnesses or recorded.partition("[")[0] in witnesses
        if is_witness and self._still_fails(recorded, mutant.kinds):
            return recorded, "as recorded"
        failed_test = self._failed_test(*witnesses) if witnesses else ""
        return failed_test, "by a witness" if failed_test else "no witness of its rule fails"

    def _still_fails(self, recorded: str, kinds: tuple[str, ...]) -> bool:
        try:
            return self._fails(recorded, kinds)
        except NoVerdict:  # for example, the test has another name now
            return False

    def _check_without_fault(self, by: str, kinds: tuple[str, ...]) -> None:
        if (by, kinds) not in self._passing and self._fails(by, kinds):
            raise NoVerdict(f"{by} also fails without the fault")
        self._passing.add((by, kinds))

    def _confirm(self, mutant: Mutant, by: str) -> None:
        if self._confirms and not by.startswith(SEED):  # a seed always has the same result
            with mutant.applied(self._copy):
                if not self._failed_test(by):
                    raise NoVerdict(f"{by} has failed by chance: it also passes with the fault")

    def _fails(self, by: str, kinds: tuple[str, ...]) -> bool:
        if by.startswith(SEED):
            return self._failed_seed(int(by.removeprefix(SEED)), 1, kinds) is not None
        return bool(self._failed_test(by))

    def _failed_seed(self, first: int, count: int, kinds: tuple[str, ...]) -> tuple[str, str] | None:
        """Return the first seed that fails, and its failure."""
        if count == 0:
            return None
        ended = self._run("tests.mutants.seeds", str(first), str(count), *kinds)
        if ended.returncode != 0:
            raise NoVerdict(f"the simulator has crashed: {ended.stderr[-300:]}")
        found = json.loads(ended.stdout)
        if found is not None and _UNKNOWN_NAME.match(found["failure"]):
            raise NoVerdict(f"the mutant uses a name that the tree does not have: {found['failure']}")
        return None if found is None else (f"{SEED}{found['seed']}", found["failure"])

    def _failed_test(self, *tests: str) -> str:
        """Return the first test that fails, or an empty string."""
        ended = self._run("pytest", "-m", "", "-x", "--tb=no", "-p", "no:cacheprovider", *tests)
        if ended.returncode == 0:
            return ""
        found = _FAILED_TEST.search(ended.stdout)
        if found is None:
            raise NoVerdict(f"pytest has run no failing test: {(ended.stdout + ended.stderr)[-300:]}")
        return found[1]

    def _run(self, module: str, *arguments: str) -> subprocess.CompletedProcess[str]:
        environment = os.environ | {"PYTHONPATH": str(self._copy), "PYTHONDONTWRITEBYTECODE": ""}
        command = [sys.executable, "-m", module, *arguments]
        return subprocess.run(
            command, cwd=self._copy, env=environment, capture_output=True, text=True, timeout=_LIMIT_S, check=False
        )
