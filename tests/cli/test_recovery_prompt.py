"""What `zkv recover cluster` says before it asks."""

import pytest

from tests.sim.lost_machines import Machines
from zkv.cli.cluster import recover_cluster

pytestmark = pytest.mark.slow


def test_starting_coordinator_is_named_and_then_joins_the_plan(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    site, prompts = Machines(), []
    site.kill(site.machines(1, 2))
    site.run_for(5_000)
    late = site.coordinators[1]

    def confirm(question: str, **options: object) -> None:
        prompts.append(capsys.readouterr().out)
        if not late.alive:
            site.start_empty([late])
            site.run_for(1_000)

    monkeypatch.setattr(recover_cluster, "_find_processes", lambda given, timeout_s: site.surveys())
    monkeypatch.setattr(recover_cluster.o, "confirm", confirm)
    plan, _ = recover_cluster._confirmed_plan(set(), 1, yes=False)
    assert [f"{late.address} does not answer" in shown for shown in prompts] == [True, False]
    assert late.name in plan.coordinator.group
