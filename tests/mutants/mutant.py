"""A mutant: a small change to a copy of the tree, and the seeds or tests that must fail with it."""

import importlib.util
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

ROOT = Path(__file__).parents[2]
COPIED = ("zkv", "tests", "tools", "docs", "pyproject.toml")


class OutdatedMutant(Exception):
    """The text to replace is missing or occurs more than once: update the mutant."""


@dataclass(frozen=True, slots=True)
class Edit:
    """Replaces `old`, which occurs exactly once in `file`, with `new`."""

    file: str
    old: str
    new: str

    def apply(self, root: Path) -> None:
        """Change the file in the tree `root`. Raises OutdatedMutant."""
        path = root / self.file
        text = path.read_text() if path.exists() else ""
        if text.count(self.old) != 1:
            raise OutdatedMutant(f"{self.file} has {text.count(self.old)} places with {self.old!r}, not one")
        path.write_text(text.replace(self.old, self.new))


@dataclass(frozen=True, slots=True)
class Mutant:
    """One fault. `rule` is the number of the rule or the name of the promise that it breaks, or several with commas.

    `breaks` is the effect on a cluster.

    The simulator finds the fault within `seeds` seeds, counted from 1. With `seeds` 0 the simulator does not find it:
    `why` gives the reason, and `tests` find it. `elastic` simulates with `zkv sim --elastic`. `include`: kinds of load
    and faults that every seed has; "quiet": no faults. With a load of `zkv.lab.loads`, the seeds have two gateways.
    With "cache", "crossed" or "lone", they are those of `zkv sim` with that option.
    """

    name: str
    rule: str
    breaks: str
    edits: tuple[Edit, ...]
    seeds: int = 40
    tests: tuple[str, ...] = field(default=())
    why: str = ""
    elastic: bool = False
    include: tuple[str, ...] = ()

    def __post_init__(self) -> None:
        assert self.seeds or (self.tests and self.why), (
            f"{self.name}: name seeds, or tests and the reason why no seed fails"
        )

    @property
    def rules(self) -> list[str]:
        """The rules and promises whose witnesses must catch the fault."""
        return self.rule.split(", ")

    @property
    def kinds(self) -> tuple[str, ...]:
        """The arguments of `tests.mutants.seeds` that select the plan of the simulator."""
        return (*(["elastic"] if self.elastic else []), *self.include)

    @contextmanager
    def applied(self, copy: Path) -> Iterator[None]:
        """Put the fault into a copy of the tree until the end of the block. Raises OutdatedMutant."""
        paths = {copy / edit.file for edit in self.edits}
        originals = {path: path.read_text() for path in paths if path.exists()}
        try:
            for edit in self.edits:
                edit.apply(copy)
            _delete_bytecode(paths)
            yield
        finally:
            for path, text in originals.items():
                path.write_text(text)
            _delete_bytecode(paths)


def _delete_bytecode(paths: set[Path]) -> None:
    """Python would miss an edit that keeps the size of a file and falls into the second of the previous one."""
    for path in paths:
        Path(importlib.util.cache_from_source(str(path))).unlink(missing_ok=True)


def copy_tree(directory: Path) -> None:
    """Copy the files that the simulator and the tests need to `directory`."""
    for name in COPIED:
        source, target = ROOT / name, directory / name
        if source.is_dir():
            shutil.copytree(source, target, ignore=shutil.ignore_patterns("__pycache__"))
        else:
            shutil.copy(source, target)
