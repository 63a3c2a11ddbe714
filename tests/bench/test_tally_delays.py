"""The measurement of reads beside counts, `python -m tools.tally_delays`."""

import subprocess
import sys

import pytest

from tests.docs.pages import ROOT


@pytest.mark.cluster
@pytest.mark.release
def test_each_load_is_measured() -> None:
    command = [sys.executable, "-m", "tools.tally_delays", *["--rows", "50", "--seconds", "0.1", "--rounds", "1"]]
    lines = subprocess.check_output(command, cwd=ROOT, text=True).splitlines()
    assert [line.split()[1] for line in lines] == ["nothing", "scans", "counts"]
