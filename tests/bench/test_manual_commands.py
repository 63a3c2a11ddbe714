"""The manual names each benchmark, and each of its commands `python -m tools...` exists and takes its options."""

import re
import shlex
from importlib import import_module

from tests.bench.benchmarks import BENCHMARKS, SOURCES
from tests.docs.pages import ALL_PAGES, ROOT
from tools.harness.command import options_of


def commands_in(text: str) -> list[str]:
    """Return the commands of a page. In a section with `tools.growth.NAME`, each row of a table begins with a name."""
    found = []
    for section in re.split(r"^#+ ", text, flags=re.MULTILINE):
        for command in re.findall(r"python -m (tools\.[^`#\n]*)", section):
            names = re.findall(r"^\| `([^`]*)`", section, re.MULTILINE) if "NAME" in command else [""]
            found += [command.replace("NAME", name).strip() for name in names]
    return found


COMMANDS = sorted({one for page in (*ALL_PAGES, ROOT / "CONTRIBUTING.md") for one in commands_in(page.read_text())})


def test_each_command_of_the_manual_exists_and_takes_its_options() -> None:
    for name, *words in map(shlex.split, COMMANDS):
        if name in BENCHMARKS:
            options_of(import_module(BENCHMARKS[name]), words)  # exits with the usage after a wrong option
        else:
            program = SOURCES.get(f"{name}.__main__") or SOURCES[name]
            assert program.stem == "__main__" or '__name__ == "__main__"' in program.read_text(), name
            assert not [word for word in words if word.startswith("-")], f"{name} has no options"


def test_a_page_names_each_benchmark() -> None:
    assert BENCHMARKS.keys() - {command.split()[0] for command in COMMANDS} == set()


def test_only_the_harness_parses_options_alternates_and_takes_medians() -> None:
    of_builds = {"tools.compiled", "tools.wheels", "tools.versions", "tools.with_build"}
    own_work = re.compile(r"^import argparse|^import multiprocessing|import .*\b(median|alternating)\b", re.MULTILINE)
    found = {name for name, path in SOURCES.items() if own_work.search(path.read_text())}
    assert {name for name in found - of_builds if not name.startswith("tools.harness.")} == set()
