"""Runs programs under two versions of zkv, and checks the differences against a list of intended ones."""

import json
import os
import shutil
import subprocess
import sys
import tomllib
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

from tests.cluster.released_cluster import ROOT


class Outcome(NamedTuple):
    result: str
    messages: list[str]  # of errors; they are shown, but not compared


class Comparison(NamedTuple):
    """The outcomes of one program. `written` is that of the step in which the old version stored the data."""

    written: Outcome
    old: Outcome
    new: Outcome

    @property
    def differs(self) -> bool:
        return self.old.result != self.new.result


def _run(code: Path, directory: Path, step: str, names: list[str]) -> dict[str, Outcome]:
    environment = {name: text for name, text in os.environ.items() if not name.startswith("ZKV_")}
    environment |= {"PYTHONPATH": f"{code}{os.pathsep}{ROOT}", "PYTHONHASHSEED": "0"}
    environment.pop("PYTHONDONTWRITEBYTECODE", None)  # or each process would compile zkv again
    words = [sys.executable, "-m", "tests.released.programs.runner", step, *names]
    ended = subprocess.run(
        words, cwd=directory, env=environment, stdin=subprocess.DEVNULL, capture_output=True, text=True
    )
    assert ended.returncode == 0, f"the step {step} failed with {code}:\n{ended.stderr[-5000:]}"
    report = json.loads((directory / "report.json").read_text())
    assert Path(report["package"]).parents[1] == code
    return {name: Outcome(*outcome) for name, outcome in report["outcomes"].items()}


def compare(old: Path, new: Path, names: list[str], directory: Path) -> dict[str, Comparison]:
    """Run the programs with the packages in `old` and `new`, each on its own copy of what `old` has written."""
    first, second = directory / "old", directory / "new"
    first.mkdir()
    written = _run(old, first, "write", names)
    shutil.copytree(first, second)
    with ThreadPoolExecutor() as threads:
        before = threads.submit(_run, old, first, "run", names)
        after = threads.submit(_run, new, second, "run", names)
    return {name: Comparison(written[name], before.result()[name], after.result()[name]) for name in names}


def entry_text(name: str, comparison: Comparison) -> str:
    """Return a difference as an entry of a file in `differences/`, but without a reason."""
    notes = [f"old: {comparison.old.result}"]
    notes += [f"old error: {message[:300]}" for message in comparison.old.messages]
    notes += [f"new error: {message[:300]}" for message in comparison.new.messages]
    comments = "".join(f"# {' '.join(note.splitlines())}\n" for note in notes)
    return f'[{name}]\n{comments}new = {json.dumps(comparison.new.result, ensure_ascii=False)}\nreason = ""\n'


def read_entries(file: str) -> dict[str, dict[str, str]]:
    return tomllib.loads((Path(__file__).with_name("differences") / file).read_text(encoding="utf-8"))


def complaints(comparisons: dict[str, Comparison], entries: dict[str, dict[str, str]]) -> list[str]:
    """Return a text for each difference that no entry explains, and for each entry that explains none."""
    different = {name: one for name, one in comparisons.items() if one.differs}
    found = [f"# {name} does not differ: remove its entry.\n" for name in entries if name not in different]
    for name, one in different.items():
        if name not in entries:
            found.append(f"# Restore the old result, or say why it was wrong.\n{entry_text(name, one)}")
        elif entries[name].get("new") != one.new.result:
            found.append(f"# The result has changed again, from {entries[name].get('new')}\n{entry_text(name, one)}")
        elif not entries[name].get("reason", "").strip():
            found.append(f"# The entry of {name} lacks the reason why the old result was wrong.\n")
    return found
