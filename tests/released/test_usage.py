"""What an earlier release did correctly still works, and what it wrote still reads. `usage` has the cases.

To test a commit in place of the working tree, name it in the variable COMMIT_UNDER_TEST.
"""

import json
import os
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

import pytest

import zkv
from tests.cluster.released_cluster import RELEASES, ROOT, extract_release
from tests.released.usage.table import CASES

pytestmark = pytest.mark.cluster


class Earlier(NamedTuple):
    """A release that has run the cases, and has left its cluster's data in `directory`.

    `failures` has the cases that it lacks or gets wrong, whose data therefore promises nothing.
    """

    directory: Path
    failures: dict[str, str]


def run_cases(code: Path, directory: Path, *steps: str) -> dict[str, str]:
    """Run the steps with the package zkv in `code`. Return the traceback of each case that fails."""
    environment = {name: text for name, text in os.environ.items() if not name.startswith("ZKV_")}
    environment["PYTHONPATH"] = f"{code}{os.pathsep}{ROOT}"
    words = [sys.executable, "-m", "tests.released.usage.table", *steps]
    subprocess.run(words, cwd=directory, env=environment, stdin=subprocess.DEVNULL, check=True)
    report = json.loads((directory / "report.json").read_text())
    assert Path(report["package"]).parents[1] == code
    return {name: report["failures"][name] for name in CASES if report["failures"][name]}


def require_none(failures: dict[str, str]) -> None:
    if failures:
        pytest.fail("\n".join(f"case {name!r}: {text}" for name, text in failures.items()), pytrace=False)


@pytest.fixture(scope="module")
def code(tmp_path_factory: pytest.TempPathFactory) -> Path:
    if commit := os.environ.get("COMMIT_UNDER_TEST"):
        return extract_release(commit, tmp_path_factory.mktemp("code"))
    return Path(zkv.__file__).parents[1]


@pytest.fixture(scope="module", params=RELEASES)
def earlier(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Earlier:
    released = extract_release(RELEASES[request.param], tmp_path_factory.mktemp("code"))
    directory = tmp_path_factory.mktemp("earlier")
    return Earlier(directory, run_cases(released, directory, "write", "read"))


def test_each_case_works(code: Path, tmp_path: Path) -> None:
    require_none(run_cases(code, tmp_path, "write", "read"))


def test_what_a_release_wrote_is_read(code: Path, earlier: Earlier) -> None:
    failures = run_cases(code, earlier.directory, "read")
    require_none({name: text for name, text in failures.items() if name not in earlier.failures})
