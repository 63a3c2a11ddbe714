"""Compares 50 tests of `zkv_client`, including its start, with three starts of `zkv_cluster`.

Run it as `python -m tools.fixture_speed`. Each time is that of a whole run of pytest.
"""

import subprocess
import sys
import tempfile
import time
from pathlib import Path

_START = "def test_start(zkv_cluster): pass"
_ROW = """
import pytest

@pytest.mark.parametrize("number", range(50))
def test_writes(zkv_client, number):
    zkv_client.create_table("users", if_not_exists=True)
    zkv_client.put("ada", "London", table="users", if_absent=True)
"""
_DOCUMENT_AND_JOB = """
    zkv_client.documents("app").orders.insert_one({"_id": 1})
    zkv_client.queue("mail").put(number)
    assert zkv_client.queue("mail").counts().ready == 1
"""


def seconds_of(*modules: str) -> float:
    """Run pytest on modules with these sources, and return its time."""
    with tempfile.TemporaryDirectory() as directory:
        for number, source in enumerate(modules):
            Path(directory, f"test_{number}.py").write_text(source)
        began_s = time.monotonic()
        subprocess.run([sys.executable, "-m", "pytest", "-qqx"], cwd=directory, check=True)
        return time.monotonic() - began_s


if __name__ == "__main__":
    print(f"50 tests with a row: {seconds_of(_ROW):.1f} s")
    print(f"three starts: {seconds_of(_START, _START, _START):.1f} s")
    print(f"50 tests with a row, a document and a job: {seconds_of(_ROW + _DOCUMENT_AND_JOB):.1f} s")
