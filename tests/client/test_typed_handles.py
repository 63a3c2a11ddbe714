"""A type checker infers the values of table handles and queues."""

import subprocess
import sys
from pathlib import Path

import pytest


@pytest.mark.release
def test_examples_have_the_stated_types() -> None:
    here = Path(__file__)
    command = [sys.executable, "-m", "mypy", "--strict", str(here.with_name("typed_handles.py"))]
    process = subprocess.run(command, cwd=here.parents[2], capture_output=True, text=True, check=False)
    assert process.returncode == 0, process.stdout + process.stderr
