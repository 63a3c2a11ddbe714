"""`zkv.django` with the installed Django, and without it."""

import os
import runpy
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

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


@pytest.mark.parametrize("name", ["InvalidTaskError", "InvalidTask"])
def test_both_names_of_the_error_of_django_tasks_are_found(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    exceptions = SimpleNamespace(**{name: ValueError}, TaskResultDoesNotExist=KeyError)
    monkeypatch.setitem(sys.modules, "django", Mock(VERSION=(5, 2)))
    monkeypatch.setitem(sys.modules, "django_tasks.exceptions", exceptions)
    for module in ("", ".backends.base", ".base", ".utils"):
        monkeypatch.setitem(sys.modules, f"django_tasks{module}", Mock(exceptions=exceptions))
    assert runpy.run_path(str(HERE.parents[1] / "zkv/django/framework.py"))["InvalidTask"] is ValueError
