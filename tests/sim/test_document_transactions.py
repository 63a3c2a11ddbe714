"""Crossed runs in which every attempt of a transaction on documents must see one moment (rule 88)."""

import pytest

from zkv.documents.store.transactions.conflict_checks import Reads
from zkv.lab.sim.crossed import matrix
from zkv.lab.sim.crossed.document_transactions import DOCUMENT_TRANSACTIONS
from zkv.lab.sim.plan import Plan
from zkv.lab.sim.run import simulate

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("event", [matrix.SPLIT, matrix.MERGE, matrix.LEADER_CHANGE])
def test_one_order_explains_all_attempts(event: str) -> None:
    reports = [simulate(seed, Plan(crossed=True, include=(DOCUMENT_TRANSACTIONS, event))) for seed in (1, 2, 3)]
    assert [failure for report in reports for failure in report.failures] == []
    assert all(report.outcomes[f"{DOCUMENT_TRANSACTIONS} commits"] for report in reports)
    assert any(report.outcomes[f"{DOCUMENT_TRANSACTIONS} results without a commit"] for report in reports)
    assert any(event in report.coverage.get(DOCUMENT_TRANSACTIONS, ()) for report in reports)


@pytest.mark.interpreted
def test_model_notices_unchecked_reads(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Reads, "_move_forward", lambda *_: iter(()))
    reports = (simulate(seed, Plan(crossed=True, include=(DOCUMENT_TRANSACTIONS,))) for seed in range(1, 30))
    assert any("the model allows only" in failure for report in reports for failure in report.failures)
