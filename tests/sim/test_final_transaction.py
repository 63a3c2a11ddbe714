"""The final check of mixed transactions fails only if the cluster does."""

import pytest

from zkv.lab.sim import mixed_transactions
from zkv.lab.sim.plan import Plan
from zkv.lab.sim.run import simulate


@pytest.mark.slow
@pytest.mark.interpreted
def test_only_client_does_not_crash_during_its_final_read(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(mixed_transactions, "_CRASH", 1.0)
    monkeypatch.setattr(mixed_transactions, "MS", 1)  # each crash comes before the reply
    report = simulate(2, Plan(burst_ms=500, clients=1, operations=1, include=("transactions",)))
    assert report.passed, report.failures
