"""Crossed runs in which each read of a copy shows one present state of its collection (rule 117)."""

from collections import Counter

import pytest

from zkv.lab.loads.copies.timeline import QUERIES, Timeline, documents_of
from zkv.lab.loads.load import WrongReply
from zkv.lab.sim.crossed import matrix
from zkv.lab.sim.crossed.copies import COPIES
from zkv.lab.sim.plan import Plan
from zkv.lab.sim.run import simulate

PLAN = Plan(crossed=True, include=(COPIES,))
EVENTS = {matrix.MERGE, matrix.MOVE, matrix.LEADER_CHANGE, matrix.MAJORITY_OUTAGE}
OUTCOMES = {"commits", "drops", "renames", "restores", "migrations", "changed indexes", "splits", "cuts", "merges"}
OUTCOMES |= {"cancelled reads", "reads by eager copies", "reads by earned copies"}
OUTCOMES |= {f"reads of the {kind} collection" for kind in ("plain", "sharded", "cut", "tenant's")}


def test_the_checker_refuses_a_stale_and_a_mixed_read() -> None:
    timeline, listing = Timeline("items"), QUERIES[0]
    timeline.begin(0)
    timeline.acknowledge()
    timeline.begin(1)
    before = timeline.reached
    for state in (0, 1, 0):  # these reads overlap
        timeline.check(listing, documents_of(state), before)
    with pytest.raises(WrongReply, match="is stale"):
        timeline.check(listing, documents_of(0), timeline.reached)
    with pytest.raises(WrongReply, match="a part of a commit"):
        timeline.check(listing, documents_of(0)[1:] + documents_of(1)[-1:], before)


@pytest.mark.slow
@pytest.mark.rule(117)
def test_reads_of_copies_are_linearizable() -> None:
    report = simulate(1, Plan(crossed=True, include=(COPIES, matrix.SPLIT, matrix.LEADER_CHANGE)))
    assert report.failures == []
    assert report.outcomes[f"{COPIES} reads by eager copies"] > 10


@pytest.mark.slow
def test_seeds_reach_each_event_and_outcome() -> None:
    reports = [simulate(seed, PLAN) for seed in range(1, 13)]
    assert [(report.seed, report.failures) for report in reports if report.failures] == []
    assert {event for report in reports for event in report.coverage.get(COPIES, ())} >= EVENTS
    outcomes = sum([Counter(report.outcomes) for report in reports], Counter[str]())
    assert sorted(one for one in OUTCOMES if not outcomes[f"{COPIES} {one}"]) == []


@pytest.mark.slow
def test_a_seed_repeats_its_run() -> None:
    assert simulate(2, PLAN).trace == simulate(2, PLAN).trace
