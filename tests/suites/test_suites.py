"""The suites of `bin/test` select the right tests. Runs of pytest use a small project in a temporary directory."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.suites import durations, selection, turns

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
@pytest.mark.release
@pytest.mark.rule(1, cases=["b"])
@pytest.mark.parametrize("case", "ab")
def test_witness(case): pass
"""
MANY_VARIANTS = """
@pytest.mark.parametrize("seed", range(200))
@pytest.mark.slow
def test_seed(seed): pass
del test_slow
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
    (tmp_path / "tests/suites").mkdir(parents=True)
    (tmp_path / "pytest.ini").write_text("[pytest]\nmarkers =\n slow\n cluster\n smoke\n release\n timing\n rule\n")
    return tmp_path


def run_pytest(project: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "pytest", "-p", "tests.suites.plugin", "-rA", *arguments]
    variables = {"PYTHONPATH": str(selection.ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "COLUMNS": "200"}
    return subprocess.run(command, cwd=project, env=os.environ | variables, capture_output=True, text=True, check=False)


def passed(project: Path, *arguments: str) -> set[str]:
    """Run pytest, and return "FILE TEST" for each test that has passed."""
    found = re.findall(
        r"^PASSED tests/test_(\w+)\.py::test_(\S+)", run_pytest(project, *arguments).stdout, re.MULTILINE
    )
    return {f"{file} {test}" for file, test in found}


@pytest.mark.slow
def test_each_suite_has_its_tests_and_the_parts_together_have_each_test_once(project: Path) -> None:
    for name in ("one", "two"):
        (project / f"tests/test_{name}.py").write_text(MARKED_TESTS)
    durations.save(project, {"tests/test_two.py": {"test_plain": 1, "test_smoke": 1}})
    assert passed(project, "--suite=quick") == {"one plain", "one smoke", "two smoke"}
    in_gate = {f"{file} {test}" for file in ("one", "two") for test in ("plain", "smoke", "slow", "witness[b]")}
    assert passed(project, "--suite=gate") == in_gate
    first, second = (passed(project, "--suite=full", f"--part={number}/2") for number in (1, 2))
    assert (len(first), len(second), len(first | second)) == (6, 6, 12)
    assert "is no part" in run_pytest(project, "--part=3/2").stderr


@pytest.mark.slow
def test_gate_runs_a_slice_of_many_variants_and_records_only_what_always_runs(project: Path) -> None:
    (project / "tests/test_one.py").write_text(MARKED_TESTS + MANY_VARIANTS)
    durations.save(project, {"tests/test_one.py": {"variants": 3_000, "test_renamed": 9}})
    seeds = [test for test in passed(project, "--suite=gate") if "seed" in test]
    assert len(seeds) == 2 * turns.DRAWN_BUDGET_S // 30
    assert passed(project, "--suite=gate", "--record-durations") == {"one plain", "one smoke", "one witness[b]"}
    recorded = durations.load(project)["tests/test_one.py"]
    assert (recorded.keys(), recorded["variants"]) == ({"quick", "test_witness[b]", "variants"}, 3_000)


@pytest.mark.slow
def test_witness_cannot_vanish_by_a_renamed_case_or_a_missing_program(project: Path) -> None:
    (project / "tests/test_one.py").write_text(MARKED_TESTS.replace('"ab"', '"ac"'))
    assert "cases that do not exist: ['test_witness[b]']" in run_pytest(project, "--suite=gate").stdout
    (project / "tests/test_one.py").write_text(MARKED_TESTS.replace("(case): pass", "(case): pytest.skip('no helm')"))
    assert "no helm\nThis suite must not skip the test" in run_pytest(project, "--suite=gate").stdout
    (project / "tests/test_one.py").write_text(f"{MARKED_TESTS}\npytestmark = pytest.mark.xfail")
    assert "a witness must have no mark `skip` or `xfail`" in run_pytest(project, "--suite=gate").stdout
    (project / "tests/test_one.py").write_text(f"{MARKED_TESTS}\npytest.importorskip('absent_package')")
    assert "This suite must not skip the test" in run_pytest(project, "--suite=gate").stdout


@pytest.mark.slow
def test_only_the_failures_are_repeated_and_none_after_a_renaming(project: Path) -> None:
    file = project / "tests/test_one.py"
    file.write_text("def test_bad(): assert 0\ndef test_good(): pass\n")
    run_pytest(project)
    assert "1 failed, 1 deselected" in run_pytest(project, "--suite=failed").stdout
    file.write_text("def test_renamed(): pass\ndef test_good(): pass\n")
    assert " 2 deselected in " in run_pytest(project, "--suite=failed").stdout


@pytest.mark.slow
def test_failure_is_named_before_the_next_test_runs(project: Path) -> None:
    (project / "tests/test_one.py").write_text("import os\ndef test_bad(): assert 0\ndef test_end(): os._exit(9)\n")
    ended = run_pytest(project)
    assert (ended.returncode, ended.stdout.splitlines()[-1]) == (9, "failed: tests/test_one.py::test_bad")


@pytest.mark.slow
def test_missing_program_fails_only_the_full_suite(project: Path) -> None:
    (project / "tests/test_skips.py").write_text(SKIPPED_TESTS)
    assert "3 skipped" in run_pytest(project, "--suite=quick").stdout
    ended = run_pytest(project, "--suite=full")
    assert ended.returncode == 1
    assert "1 failed, 1 skipped, 1 error" in ended.stdout
    assert "needs helm\nThis suite must not skip the test" in ended.stdout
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


@pytest.mark.parametrize(
    ("text", "has_plain", "has_variant"),
    [
        ("", True, False),
        ("@pytest.mark.release\ndef test_long(): pass", True, False),
        ("pytestmark = pytest.mark.cluster", False, True),
        ("pytestmark = [\n    pytest.mark.cluster,\n    pytest.mark.release,\n]", False, False),
        ("pytestmark = pytest.mark.cluster\n@pytest.mark.smoke\ndef test_write(): pass", True, True),
    ],
)
def test_text_of_a_file_tells_which_suites_need_it(text: str, has_plain: bool, has_variant: bool) -> None:
    assert (selection.can_have_plain_test(text), selection.can_have_variant(text)) == (has_plain, has_variant)


def test_parts_have_about_equal_durations() -> None:
    seconds = {"a": 9, "b": 5, "c": 4, "d": 1, "e": 1}
    assert selection.divided(seconds, 2) == [["a", "d"], ["b", "c", "e"]]


def test_nightly_workflow_runs_each_part() -> None:
    workflow = (selection.ROOT / ".github/workflows/nightly.yml").read_text()
    parts = [(int(number), int(count)) for number, count in re.findall(r"--part (\d+)/(\d+)", workflow)]
    assert parts == [(number + 1, len(parts)) for number in range(len(parts))] != []


def test_recorded_durations_divide_the_full_suite_evenly() -> None:
    seconds = durations.seconds_of(durations.load(selection.ROOT), selection.all_files())
    totals = [sum(seconds[file] for file in part) for part in selection.divided(seconds, 4)]
    assert max(totals) < 1.1 * min(totals), "one file takes longer than a part should: split it"


@pytest.mark.release
@pytest.mark.skipif(shutil.which("actionlint") is None, reason="needs actionlint")
def test_workflows_are_valid() -> None:
    workflows = sorted((selection.ROOT / ".github/workflows").glob("*.yml"))
    ended = subprocess.run(["actionlint", *workflows], capture_output=True, text=True, check=False)
    assert (ended.returncode, ended.stdout) == (0, "")
