"""Crossed runs in which no call of an app may see an expired document, while the deleter runs (rule 111)."""

import pytest

from zkv.lab.sim.crossed import matrix
from zkv.lab.sim.crossed.expired_documents import EXPIRED_DOCUMENTS
from zkv.lab.sim.plan import Plan
from zkv.lab.sim.run import simulate

pytestmark = pytest.mark.slow


@pytest.mark.rule(111)
def test_one_order_of_the_live_documents_explains_all_calls() -> None:
    plan = Plan(crossed=True, include=(EXPIRED_DOCUMENTS, matrix.SPLIT, matrix.LEADER_CHANGE))
    reports = [simulate(seed, plan) for seed in (1, 2, 3)]
    assert [failure for report in reports for failure in report.failures] == []
    assert all(report.outcomes[f"{EXPIRED_DOCUMENTS} calls"] for report in reports)
    assert any(report.outcomes[f"{EXPIRED_DOCUMENTS} deleted by the deleter"] for report in reports)
