"""The benchmark of a web application's pages, `python -m tools.application.pages`, on zkv alone."""

import json
import subprocess
import sys

import pytest

from tests.docs.pages import ROOT


@pytest.mark.cluster
@pytest.mark.release
def test_each_page_is_measured() -> None:
    pytest.importorskip("psutil")
    options = "--stores zkv --invoices 200 --rounds 1"
    output = subprocess.check_output([sys.executable, "-m", "tools.application.pages", *options.split()], cwd=ROOT)
    results = json.loads(output.splitlines()[-1])
    assert len(results) == 11
    assert all(one["ms"] > 0 for one in results.values())
