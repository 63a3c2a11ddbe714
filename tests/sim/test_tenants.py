"""Crossed runs in which no tenant sees anything of another one, or of a dropped one of its name."""

from collections import Counter

import pytest

from zkv.lab.sim.crossed import matrix
from zkv.lab.sim.crossed.events import CUT_NETWORK
from zkv.lab.sim.crossed.tenants import TENANTS
from zkv.lab.sim.plan import Plan
from zkv.lab.sim.run import simulate

pytestmark = [pytest.mark.slow, pytest.mark.interpreted]

EVENTS = {matrix.SPLIT, matrix.MERGE, matrix.MOVE, matrix.LEADER_CHANGE, matrix.DROP, matrix.RESTORE, CUT_NETWORK}
EVENTS |= {matrix.QUOTA, matrix.FULL_DISK, matrix.BACKUP_POINT, matrix.MAJORITY_OUTAGE, matrix.TOTAL_OUTAGE}
OUTCOMES = {"orders", "duplicates", "notes", "pages", "sessions", "transactions across tenants", "signups", "drops"}
OUTCOMES |= {"refused late calls", "killed workers", "merges", "releases", "killed restores", "refused late restores"}
OUTCOMES |= {"restores in place", "restores under another name"}
OUTCOMES |= {"watched changes", "resumed watchers", "watchers before the collection", "watchers of replaced tenants"}
OUTCOMES |= {"transfers", "reports on all tenants", "reports on one tenant"}
OUTCOMES |= {f"splits {where}" for where in ("between partitions", "between tenants", "inside a tenant")}
OUTCOMES |= {f"attempts of {task}" for task in ("book", "mail", "remind", "audit", "tick")}


@pytest.mark.rule(115, cases=["merge"])
@pytest.mark.promise("tenants", cases=["merge"])
@pytest.mark.parametrize("event", [matrix.MERGE, matrix.DROP, matrix.RESTORE])
def test_one_order_explains_the_calls_of_all_tenants(event: str) -> None:
    report = simulate(1, Plan(crossed=True, include=(TENANTS, event, matrix.LEADER_CHANGE)))
    assert report.failures == []
    assert report.outcomes[f"{TENANTS} done"]


def test_seeds_reach_each_event_and_outcome() -> None:
    reports = [simulate(seed, Plan(crossed=True, include=(TENANTS,))) for seed in range(1, 61)]
    assert [(report.seed, report.failures) for report in reports if report.failures] == []
    assert {event for report in reports for event in report.coverage.get(TENANTS, ())} == EVENTS
    outcomes = sum([Counter(report.outcomes) for report in reports], Counter[str]())
    assert sorted(one for one in OUTCOMES if not outcomes[f"{TENANTS} {one}"]) == []


def test_a_seed_repeats_its_run() -> None:
    plan = Plan(crossed=True, include=(TENANTS,))
    assert [simulate(seed, plan).trace for seed in (1, 2, 3)] == [simulate(seed, plan).trace for seed in (1, 2, 3)]
