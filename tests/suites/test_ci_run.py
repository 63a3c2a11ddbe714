"""`.ci/run` and the workflow that runs its parts. The commands in `bin/` are scripts that only record their calls."""

import shutil
import subprocess
from pathlib import Path

import pytest
import yaml

from tests.suites.selection import ROOT

GATE = "bin/test --gate"


@pytest.fixture
def project(tmp_path: Path) -> Path:
    shutil.copytree(ROOT / ".ci", tmp_path / ".ci")
    (tmp_path / "bin").mkdir()
    for name in ("install", "install-programs", "check", "fuzz", "test", "chaos"):
        script = tmp_path / "bin" / name
        script.write_text("#!/bin/sh\n" if "install" in name else '#!/bin/sh\necho "$0" "$@" >>calls\n')
        script.chmod(0o755)
    return tmp_path


def run(project: Path, part: str = "") -> tuple[int, list[str]]:
    """Return the exit status and the sorted calls."""
    (project / "calls").write_text("")
    ended = subprocess.run([project / ".ci/run", *part.split()], capture_output=True, check=False)
    return ended.returncode, sorted((project / "calls").read_text().splitlines())


def test_jobs_of_the_workflow_together_run_each_step_once(project: Path) -> None:
    job = yaml.safe_load((ROOT / ".github/workflows/ci.yml").read_text())["jobs"]["gate"]
    assert job["steps"][-1] == {"run": ".ci/run ${{ matrix.part }}"}
    status, steps = run(project)
    assert status == 0
    calls = [call for part in job["strategy"]["matrix"]["part"] for call in run(project, part)[1]]
    count = sum(call.startswith(GATE) for call in calls)
    assert count > 1
    steps.remove(GATE)
    assert sorted(calls) == sorted(steps + [f"{GATE} --part {number + 1}/{count}" for number in range(count)])


def test_failed_step_fails_its_part_and_the_whole_run_but_stops_no_other_step(project: Path) -> None:
    _, steps = run(project)
    with (project / "bin/check").open("a") as script:
        script.write("exit 1\n")
    assert run(project) == (1, steps)
    assert run(project, "check") == (1, ["bin/check"])
    assert run(project, "tests") == (0, [GATE])


@pytest.mark.parametrize("part", ["test", "tests 2", "tests chaos"])
def test_unknown_part_is_refused(project: Path, part: str) -> None:
    assert run(project, part) == (2, [])
