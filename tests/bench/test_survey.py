"""The survey of features, `python -m tools.survey`, on zkv alone."""

import subprocess
import sys

import pytest

from tests.bench.benchmarks import figures_of
from tests.docs.pages import ROOT


@pytest.mark.cluster
@pytest.mark.release
def test_each_row_is_measured_and_the_interfaces_agree() -> None:
    options = "--sides client,gateway,http,command --size 200 --rounds 1 --seconds 0"
    results = figures_of(f"tools.survey {options}")
    listed = subprocess.check_output([sys.executable, "-m", "tools.survey", "--list"], cwd=ROOT, text=True)
    assert len(results) == len(listed.splitlines()) > 80
    assert all(figures["ms"] > 0 for sides in results.values() for figures in sides.values())
