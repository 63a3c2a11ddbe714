"""The benchmarks `tools.application.reports` and `tools.growth.reports`, on zkv alone."""

import json
import subprocess
import sys
from typing import Any

import pytest

from tests.docs.pages import ROOT

pytestmark = [pytest.mark.cluster, pytest.mark.release]


def result_of(line: str) -> Any:
    pytest.importorskip("psutil")
    return json.loads(subprocess.check_output([sys.executable, "-m", *line.split()], cwd=ROOT).splitlines()[-1])


def test_each_report_is_measured() -> None:
    results = result_of(
        "tools.application.reports --stores zkv --large 500 --small-tenants 4 --rounds 1 --rest 0 --shards 1 2"
    )
    assert sum("multiple" in one for one in results.values()) == 5
    assert sum("zkv_ms" in one for one in results.values()) == 2 * (10 + 4)


def test_the_memory_for_tenants_is_measured() -> None:
    result = result_of("tools.growth.reports --tenants 20")
    assert 0 < result["peak_mb"] <= result["bound_mb"]
