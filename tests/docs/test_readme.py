"""The README's commands, except `bin/test`, run as printed after each way to install the last commit."""

import os
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from tests.docs.course_runner import NO_NETWORK
from tests.docs.pages import ROOT
from tests.docs.readme_runner import ACTIVATE, command_of
from zkv.local.process_reaper import ProcessReaper

pytestmark = [pytest.mark.release, pytest.mark.cluster]


def install(source: str, parent: Path) -> Path:
    """Install zkv into a new `.venv`, and return the directory of that. It needs the network, unlike the commands."""
    clone, project = parent / "clone", parent / "project"
    subprocess.run(["git", "clone", "--quiet", ROOT, clone], check=True)
    if source == "clone":
        subprocess.run(["bin/up", "--help"], cwd=clone, check=True)
        return clone
    subprocess.run([sys.executable, "-m", "venv", project / ".venv"], check=True)
    if source == "wheel":
        subprocess.run([project / ".venv/bin/pip", "wheel", "--no-deps", "--wheel-dir", parent, clone], check=True)
    target = str(next(parent.glob("zkv-*.whl"))) if source == "wheel" else f"git+{clone.as_uri()}"
    command = command_of("pip install").replace("/path/to/this/folder", shlex.quote(target))
    subprocess.run(["bash", "-ec", f"{ACTIVATE}; {command}"], cwd=project, check=True)
    return project


def run_readme(directory: Path) -> None:
    words, reaper = [sys.executable, "-um", "tests.docs.readme_runner", directory], ProcessReaper(None)
    try:  # pytest shows the output
        status = subprocess.call(words, cwd=ROOT, process_group=reaper.group)
    finally:
        reaper.dismiss()
    if status == NO_NETWORK:
        pytest.skip("needs network namespaces")
    assert status == 0


@pytest.mark.skipif(not (ROOT / ".git").exists(), reason="needs the git history")
@pytest.mark.parametrize("source", ["clone", "wheel", "git_url"])
def test_commands_run_as_printed(source: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in [
        name for name in os.environ if name.startswith(("ZKV_", "PYTHONPATH", "PYTHONSAFEPATH", "VIRTUAL_ENV"))
    ]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("TMPDIR", str(tmp_path))  # for the files of `zkv chaos`
    directory = install(source, tmp_path)
    assert list(directory.glob(".venv/lib/*/site-packages/matplotlib")) == []
    assert (directory / ".venv/bin/honcho").exists() == (source == "clone")
    monkeypatch.setenv("ZKV_COMPILE", "off")  # the compiler of `bin/up` takes minutes, and needs the network
    run_readme(directory)
