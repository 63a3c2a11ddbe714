"""Pyright and mypy both know the model of a typed collection."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

PROGRAM = Path(__file__).with_name("invoicing_with_mistakes.py")
OPTIONS = {"mypy": ["--strict"], "pyright": ["--pythonpath", sys.executable]}


@pytest.mark.release
@pytest.mark.parametrize("checker", OPTIONS)
def test_a_type_checker_finds_the_four_mistakes_and_nothing_else(checker: str) -> None:
    command = [sys.executable, "-m", checker, *OPTIONS[checker], str(PROGRAM)]
    environment = {**os.environ, "PYRIGHT_PYTHON_IGNORE_WARNINGS": "1"}  # or it asks PyPI for a newer version
    done = subprocess.run(command, cwd=PROGRAM.parents[3], env=environment, capture_output=True, text=True, check=False)
    found = {(Path(path).name, int(line)) for path, line in re.findall(r"(\S+\.py):(\d+):", done.stdout)}
    lines = enumerate(PROGRAM.read_text().splitlines(), start=1)
    planted = {(PROGRAM.name, number) for number, line in lines if line.endswith("# mistake")}
    assert len(planted) == 4
    assert found == planted, done.stdout + done.stderr
