"""The suites of `bin/test` select the right tests. Runs of pytest use a small project in a temporary directory."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.suites import durations, selection

MARKED_TESTS = """
import pytest
def test_plain(): pass
@pytest.mark.slow
def test_slow(): pass
@pytest.mark.cluster
@pytest.mark.smoke
def test_smoke(): pass
@pytest.mark.release
def test_release(): pass
"""
SKIPPED_TESTS = """
import pytest
@pytest.mark.skipif(True, reason="needs helm")
def test_chart(): pass
def test_site(): pytest.importorskip("absent_package")
def test_mount(): pytest.skip("needs root")
"""
LOGGED_TESTS = """
import pathlib, time, pytest
def log(word):
    with open("log", "a") as file: file.write(word)
def run(begin, end):
    log(begin); time.sleep(0.01); log(end)
@pytest.mark.parametrize("turn", [pytest.param(n, marks=[pytest.mark.timing] * (n % 4 == 0)) for n in range(12)])
def test_turn(turn): run(*("[]" if turn % 4 == 0 else "()"))
"""


@pytest.fixture
def project(tmp_path: Path) -> Path:
    for folder in ("docs/internals", "tests"):
        (tmp_path / folder).mkdir(parents=True)
    (tmp_path / "pytest.ini").write_text("[pytest]\nmarkers =\n slow\n cluster\n smoke\n release\n timing\n")
    (tmp_path / "README.md").touch()
    (tmp_path / "docs/internals/invariants.md").write_text("| A promise. | `tests/test_cited.py` |")
    return tmp_path


def run_pytest(project: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "pytest", "-p", "tests.suites.plugin", "-rA", *arguments]
    variables = {"PYTHONPATH": str(selection.ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "COLUMNS": "200"}
    return subprocess.run(command, cwd=project, env=os.environ | variables, capture_output=True, text=True, check=False)


def passed(project: Path, *arguments: str) -> set[str]:
    """Run pytest, and return "FILE TEST" for each test that has passed."""
    found = re.findall(
        r"^PASSED tests/test_(\w+)\.py::test_(\w+)", run_pytest(project, *arguments).stdout, re.MULTILINE
    )
    return {f"{file} {test}" for file, test in found}


@pytest.mark.slow
def test_each_suite_has_its_tests_and_the_parts_together_have_each_test_once(project: Path) -> None:
    for name in ("cited", "other"):
        (project / f"tests/test_{name}.py").write_text(MARKED_TESTS)
    assert passed(project, "--suite=quick") == {"cited plain", "cited smoke", "other plain", "other smoke"}
    assert passed(project, "--suite=promises") == {"cited slow", "cited release"}
    first, second = (passed(project, "--suite=full", f"--part={number}/2") for number in (1, 2))
    assert (len(first), len(second), len(first | second)) == (4, 4, 8)
    assert "is no part" in run_pytest(project, "--part=3/2").stderr


@pytest.mark.slow
def test_missing_program_fails_only_the_full_suite(project: Path) -> None:
    (project / "tests/test_skips.py").write_text(SKIPPED_TESTS)
    assert "3 skipped" in run_pytest(project, "--suite=quick").stdout
    ended = run_pytest(project, "--suite=full")
    assert ended.returncode == 1
    assert "1 failed, 1 skipped, 1 error" in ended.stdout
    assert "needs helm\nThe full suite needs every program" in ended.stdout
    assert "could not import 'absent_package'" in ended.stdout
    assert re.search(r"^SKIPPED .*needs root$", ended.stdout, re.MULTILINE)


@pytest.mark.slow
def test_timing_test_runs_alone(project: Path) -> None:
    for name in ("first", "second"):
        (project / f"tests/test_{name}.py").write_text(LOGGED_TESTS)
    assert run_pytest(project, "--suite=full", "-p", "xdist", "-n2", "--dist=loadfile").returncode == 0
    log = (project / "log").read_text()
    between_timing_tests = log.split("[]")
    assert len(between_timing_tests) == 7, log
    assert all(part.count("(") == part.count(")") for part in between_timing_tests), log


def test_quick_suite_imports_no_file_whose_marker_excludes_all_its_tests(project: Path) -> None:
    texts = {
        "plain": "",
        "mixed": "@pytest.mark.release\ndef test_long(): pass",
        "cluster": "pytestmark = pytest.mark.cluster",
        "smoke": "pytestmark = pytest.mark.cluster\n@pytest.mark.smoke\ndef test_write(): pass",
    }
    for name, text in texts.items():
        (project / f"tests/test_{name}.py").write_text(text)
    expected = ["tests/test_mixed.py", "tests/test_plain.py", "tests/test_smoke.py"]
    assert selection.files_of_quick_tests(project) == expected


def test_parts_have_about_equal_durations() -> None:
    seconds = {"a": 9, "b": 5, "c": 4, "d": 1, "e": 1}
    assert selection.divided(seconds, 2) == [["a", "d"], ["b", "c", "e"]]


def test_each_cited_test_exists() -> None:
    cited = selection.cited_paths()
    assert "tests/cluster/test_coordinators.py" in cited
    assert [path for path in cited if not (selection.ROOT / path).exists()] == []


def test_promises_include_upgrades_released_data_and_scenarios() -> None:
    files = selection.files_of_promises()
    assert {"tests/cluster/test_upgrade.py", "tests/scenarios/test_scenarios.py"} <= files
    assert any(file.startswith("tests/released/") for file in files)


def test_new_file_on_damage_backups_or_upgrades_is_a_promise_without_a_citation(project: Path) -> None:
    names = ("damaged_x", "x_during_upgrade", "x_of_last_release", "x_backups", "x_restores", "x_recovery")
    texts = {f"tests/test_{name}.py": "" for name in names}
    texts["tests/backup/test_x.py"] = texts["tests/released/test_x.py"] = ""
    texts["tests/test_x.py"] = "from tests.cluster.released_cluster import LAST_RELEASE"
    for file, text in (texts | {"tests/test_shortcut_turns.py": ""}).items():
        (project / file).parent.mkdir(exist_ok=True)
        (project / file).write_text(text)
    assert selection.files_of_promises(project) == set(texts)


def test_only_the_test_under_systemd_leaves_damage_backups_or_upgrades_to_the_full_suite() -> None:
    left_out = {test.partition("::")[0] for test in selection.ONLY_IN_FULL_SUITE}
    assert left_out & selection.files_on_damage_backups_and_upgrades() == {"tests/deploy/test_routine_and_loss.py"}


def test_each_test_that_is_left_to_the_full_suite_exists_in_a_file_of_promises() -> None:
    files = selection.files_of_promises()
    for test in selection.ONLY_IN_FULL_SUITE:
        file, _, function = test.partition("[")[0].partition("::")
        assert file in files
        assert f"def {function}(" in (selection.ROOT / file).read_text()


def test_nightly_workflow_runs_each_part() -> None:
    workflow = (selection.ROOT / ".github/workflows/nightly.yml").read_text()
    parts = [(int(number), int(count)) for number, count in re.findall(r"--part (\d+)/(\d+)", workflow)]
    assert parts == [(number + 1, len(parts)) for number in range(len(parts))] != []


def test_recorded_durations_divide_the_full_suite_evenly() -> None:
    seconds = durations.seconds_of(selection.all_files())
    totals = [sum(seconds[file] for file in part) for part in selection.divided(seconds, 4)]
    assert max(totals) < 1.1 * min(totals), "one file takes longer than a part should: split it"


@pytest.mark.release
@pytest.mark.skipif(shutil.which("actionlint") is None, reason="needs actionlint")
def test_workflows_are_valid() -> None:
    workflows = sorted((selection.ROOT / ".github/workflows").glob("*.yml"))
    ended = subprocess.run(["actionlint", *workflows], capture_output=True, text=True, check=False)
    assert (ended.returncode, ended.stdout) == (0, "")
