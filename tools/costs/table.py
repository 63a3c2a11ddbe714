"""Measures the costs in a process of their own, and compares them with the stored table."""

import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Final

from zkv.lab.bench.peers.zkv_builds import is_compiled

PATH: Final = Path(__file__).with_name("bytecodes.txt")
ROLES: Final = ("client", "gateway", "leader", "follower", "third", "coordinator")
COLUMNS: Final = (*ROLES, "round trips", "log entries")
RISE_PERCENT: Final = 3
_PYTHON: Final = (3, 14)
_TITLE: Final = "bytecodes in Python {}.{}".format(*_PYTHON)
_ROOT: Final = Path(__file__).parents[2]

Profiles = dict[str, dict[str, dict[str, float]]]  # counts by load, column and function; without a role, that is "all"
Table = dict[str, dict[str, int]]  # counts by load and column


def obstacle() -> str:
    """Why this interpreter cannot measure the costs of the table, or ""."""
    if sys.implementation.name != "cpython" or sys.version_info[:2] != _PYTHON:
        return "the table of costs is for CPython {}.{}, and other versions have other bytecodes".format(*_PYTHON)
    if is_compiled():
        return "only the interpreted build runs bytecodes that can be counted"
    return "" if sys.platform == "linux" else "the simulated machine of the costs needs the epoll of Linux"


def measure(seed: int = 1) -> Profiles:
    """Run all loads. The same sources and seed give the same result."""
    inherited = {name: value for name, value in os.environ.items() if not name.startswith(("ZKV_", "PYTHON"))}
    environment = {**inherited, "PYTHONHASHSEED": str(seed), "PYTHONPATH": str(_ROOT)}
    with tempfile.TemporaryDirectory(prefix="zkv-costs-") as directory:
        command = [sys.executable, "-m", "tools.costs.worker", str(seed)]
        output = subprocess.run(command, cwd=directory, env=environment, stdout=subprocess.PIPE, check=True).stdout
    profiles: Profiles = json.loads(output)
    return profiles


def totals(profiles: Profiles) -> Table:
    """Add up the functions of each load and column."""
    return {
        load: {column: round(sum(columns[column].values())) for column in COLUMNS} for load, columns in profiles.items()
    }


def formatted(table: Table) -> str:
    """The text of the table, with a line for each load."""
    rows = {_TITLE: COLUMNS} | {
        load: tuple(f"{columns[column]:,}" for column in COLUMNS) for load, columns in table.items()
    }
    return "".join(f"{name:32}{''.join(f'{cell:>13}' for cell in cells)}\n" for name, cells in rows.items())


def parsed(text: str) -> Table:
    """The inverse of `formatted`."""
    rows = [line.rsplit(maxsplit=len(COLUMNS)) for line in text.splitlines()[1:]]
    return {
        load: {column: int(cells[place].replace(",", "")) for place, column in enumerate(COLUMNS)}
        for load, *cells in rows
    }


def objections(stored: Table, measured: Table) -> str:
    """A message about the costs that have risen by RISE_PERCENT or more, or "" if there are none."""
    lines = [f"{load}: this load is only in the table, or only measured" for load in sorted({*stored} ^ {*measured})]
    for load in filter(stored.__contains__, measured):
        for column, count in measured[load].items():
            before = stored[load][column]
            if count > before and count * 100 >= before * (100 + RISE_PERCENT):
                rise = f" (+{count / before - 1:.1%})" if before else ""
                cost = f"the {column} runs {count:,} bytecodes" if column in ROLES else f"it takes {count:,} {column}"
                lines.append(f"{load}: {cost}, and the table has {before:,}{rise}")
    advice = [
        "`python -m tools.costs --functions LOAD` lists the functions that cost most.",
        f"If the change is worth its cost, run `python -m tools.costs --rewrite` and commit {PATH.relative_to(_ROOT)}.",
    ]
    return "\n".join(lines + advice) if lines else ""
