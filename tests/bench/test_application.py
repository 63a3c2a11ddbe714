"""The benchmark of an application, `python -m tools.application`, on zkv alone."""

import json
import subprocess
import sys

import pytest

from tests.docs.pages import ROOT


@pytest.mark.cluster
@pytest.mark.release
@pytest.mark.interpreted  # a compiled build does not count the commits in two phases
def test_each_load_passes_its_checks_and_only_an_app_commits_in_one_phase() -> None:
    pytest.importorskip("psutil")
    options = "--drivers app,tasks,tables --callers 2 --jobs 200 --seconds 0.1 --warmup 0 --rounds 1"
    output = subprocess.check_output([sys.executable, "-m", "tools.application", *options.split()], cwd=ROOT)
    medians = json.loads(output.splitlines()[-1])
    assert (medians["order 2 app"]["one_phase"], medians["order 2 tables"]["one_phase"]) == (1, 0)
    assert medians["order 2 app"]["entries"] < medians["order 2 tables"]["entries"]
