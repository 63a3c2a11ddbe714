"""The benchmark of transactions, `python -m tools.application.oltp`, on zkv alone."""

import json
import subprocess
import sys
from collections import Counter

import pytest

from tests.docs.pages import ROOT
from tools.application.oltp.data import Data
from tools.application.oltp.invariants import invariants


def test_invariants_notice_a_lost_transaction_and_a_partial_one() -> None:
    data = Data(shrink=10)
    tables = data.bank() | data.shop()
    tables["warehouse"][0]["ytd"] += 1
    broken = [name for name, holds in invariants(data, tables, Counter({("tpcb", "done"): 1})) if not holds]
    assert broken == ["each tpcb took effect once", "warehouse sums"]


@pytest.mark.cluster
@pytest.mark.release
def test_each_load_keeps_the_invariants_in_an_app_and_through_the_gateway() -> None:
    pytest.importorskip("psutil")
    options = "--stores zkv,gateway --clients 2 --seconds 0.1 --rounds 1 --shrink 10 --timeout 60"
    output = subprocess.check_output([sys.executable, "-m", "tools.application.oltp", *options.split()], cwd=ROOT)
    report = json.loads(output.splitlines()[-1])
    assert (report["invariants"]["zkv"]["checked"], report["invariants"]["zkv"]["broken"]) == (17, [])
    assert all(report["results"][case]["trips"] > 0 for case in ("mix 2 zkv", "mix 2 gateway", "smallbank 2 zkv"))
    assert not any(result["failed"] for result in report["results"].values())
