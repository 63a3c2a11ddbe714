"""`zkv.django` with the installed Django, and without it."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

HERE = Path(__file__).parent


@pytest.mark.cluster
@pytest.mark.release
def test_a_project_runs_its_tasks(tmp_path: Path) -> None:
    pytest.importorskip("zkv.django")
    project = {"DJANGO_SETTINGS_MODULE": "tests.django_backend.settings", "SITE_DATABASE": str(tmp_path / "site.db")}
    command = [sys.executable, "-m", "pytest", "--noconftest", "--tb=short", HERE / "in_project.py"]
    assert subprocess.call(command, env=os.environ | project, cwd=HERE.parents[1]) == 0


@pytest.mark.slow
def test_without_django_one_line_says_what_to_install() -> None:
    code = "import sys; sys.modules['django'] = None; import zkv.django"
    process = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=False)
    assert process.stderr.splitlines()[-1].endswith("run `pip install Django django-tasks`")
