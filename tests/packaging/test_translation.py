"""mypyc refuses some code that mypy accepts, and then `bin/up` and `bin/wheels` cannot compile."""

import shutil
import subprocess
import sys

import pytest

from tools import wheels

pytestmark = pytest.mark.slow


def test_mypyc_translates_the_hot_modules(tmp_path):
    """The C compiler would take minutes more, so it does not run here."""
    for name in ("zkv", "tools"):
        shutil.copytree(wheels.TREE / name, tmp_path / name, ignore=shutil.ignore_patterns("__pycache__"))
    shutil.copy(wheels.TREE / "pyproject.toml", tmp_path)
    program = "from tools.extensions import extensions; assert len(extensions('hot')) > 200"
    subprocess.run([sys.executable, "-c", program], cwd=tmp_path, check=True)
