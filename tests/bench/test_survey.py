"""The survey of features, `python -m tools.survey`, on zkv alone."""

import json
import subprocess
import sys

import pytest

from tests.docs.pages import ROOT


@pytest.mark.cluster
@pytest.mark.release
def test_each_row_is_measured_and_the_interfaces_agree() -> None:
    for package in ("psutil", "redis"):
        pytest.importorskip(package)
    survey = [sys.executable, "-m", "tools.survey"]
    options = "--sides client,gateway,http,command --size 200 --rounds 1 --seconds 0"
    results = json.loads(subprocess.check_output([*survey, *options.split()], cwd=ROOT).splitlines()[-1])
    listed = subprocess.check_output([*survey, "--list"], cwd=ROOT, text=True).splitlines()
    assert len(results) == len(listed) > 80
    assert all(ms > 0 for times in results.values() for ms in times.values())
