"""A table grows to three replicas although a joining node fails for good."""

import pytest

from zkv.core.coordinator.nodes.node_eligibility import NodeEligibility
from zkv.core.coordinator.operators import replace
from zkv.lab.sim.plan import Plan
from zkv.lab.sim.run import simulate

SEED = 54  # starts with one node, and a joining node fails
PLAN = Plan(burst_ms=300, elastic=True, without=("trial",))


@pytest.mark.release
def test_table_grows_without_failed_joining_node() -> None:
    lines: list[str] = []
    assert simulate(SEED, PLAN, story=lines.append).passed
    assert any("has joined and is killed for good" in line for line in lines)


@pytest.mark.interpreted
@pytest.mark.release  # a planted bug; the test above shows the product
def test_two_replicas_on_one_node_fail_run(monkeypatch: pytest.MonkeyPatch) -> None:
    pick_target = NodeEligibility.pick_target
    monkeypatch.setattr(
        NodeEligibility, "pick_target", lambda eligibility, info, taken: pick_target(eligibility, info, [])
    )
    monkeypatch.setattr(
        replace, "_use_voter_on_target_node", lambda plan, members, eligibility: plan
    )  # it would repair that
    assert any("is not complete" in failure for failure in simulate(SEED, PLAN).failures)
