"""Chooses the variants that the gate runs at a commit: those of changed files, and others that the commit draws.

The variants of a file are divided into slices, so that a file with many of them also fits into a turn.
"""

import math
import random
import subprocess
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import NamedTuple

CHANGED_BUDGET_S = 120
DRAWN_BUDGET_S = 90
_SLICE_S = 30
_SLICE_S_MIN = 2  # each worker imports the file
_RECENT_COMMITS = 30  # one push can bring many


class Slice(NamedTuple):
    """Each `count`-th variant of a file, beginning with the one at the index `first`."""

    file: str
    first: int
    count: int
    seconds: float


def chosen(seconds_of_files: Mapping[str, float], changed: Collection[str], commit: str) -> list[Slice]:
    """Return the slices of a turn. Those of changed files that exceed their budget take part in the draw."""
    waiting = [one for file, seconds in sorted(seconds_of_files.items()) for one in _slices(file, seconds)]
    random.Random(commit).shuffle(waiting)
    of_changes = _within([one for one in waiting if one.file in changed], CHANGED_BUDGET_S)
    return of_changes + _within([one for one in waiting if one not in of_changes], DRAWN_BUDGET_S)


def _slices(file: str, seconds: float) -> list[Slice]:
    count = max(math.ceil(seconds / _SLICE_S), 1)
    return [Slice(file, first, count, max(seconds / count, _SLICE_S_MIN)) for first in range(count)]


def _within(slices: list[Slice], budget_s: float) -> list[Slice]:
    taken = []
    for one in slices:
        if one.seconds <= budget_s:
            budget_s -= one.seconds
            taken.append(one)
    return taken


def commit_of(root: Path) -> str:
    return _git(root, "rev-parse", "HEAD").strip()


def changed_files(root: Path) -> set[str]:
    """Return the files that differ from the main branch or, if none does, those of the last commits."""
    own = _git(root, "diff", "--name-only", "--merge-base", "origin/main", "--", "tests")
    own += _git(root, "ls-files", "--others", "--exclude-standard", "tests")
    return set((own or _git(root, "log", f"-{_RECENT_COMMITS}", "--name-only", "--format=")).split())


def _git(root: Path, *arguments: str) -> str:
    """Return the output, which is empty without a repository or without the named branch."""
    return subprocess.run(["git", *arguments], cwd=root, capture_output=True, text=True, check=False).stdout
