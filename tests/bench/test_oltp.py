"""The benchmark of transactions, `python -m tools.application.oltp`, on zkv alone."""

from collections import Counter

import pytest

from tests.bench.benchmarks import figures_of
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
    options = "--stores zkv,gateway --clients 2 --seconds 0.1 --rounds 1 --shrink 10 --timeout 60"
    figures = figures_of(f"tools.application.oltp {options}")
    assert all(side["trips"] > 0 for side in figures["mix 2"].values())
    assert [(row, side) for row, sides in figures.items() for side, own in sides.items() if own["failed"]] == []
