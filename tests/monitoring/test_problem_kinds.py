"""`zkv health`, the console and the gauge show one list, in which each declared kind can appear."""

import json
import re
from contextlib import nullcontext

import pytest
import typer

from tests.core.coordinator.fake_cluster import FakeCluster
from tests.monitoring.alert_rules import ROOT
from tests.monitoring.faults import DAY_S, FAULTS, LEADER, Change, Fault, Reports, gateway_says, has_role, placed, says
from zkv.cli.cluster import health
from zkv.core.shard.roles import RoleKind
from zkv.gateway.dashboard.overview_stream import picture_of
from zkv.monitoring.cluster_state import state_of
from zkv.monitoring.majorities import majority_problems, majority_risks
from zkv.monitoring.problem_kinds import Kind
from zkv.monitoring.problems import find_problems


def test_each_kind_has_a_fault_and_a_row_in_the_manual() -> None:
    assert {fault.kind for fault in FAULTS} == set(Kind)
    failures, warnings = (ROOT / "docs/operate/monitor.md").read_text().split("| warning |")
    for text, fails in ((failures, True), (warnings, False)):
        assert re.findall(r"\n\| `([a-z_]+)` \|", text) == [kind.label for kind in Kind if kind.fails == fails]


@pytest.mark.parametrize("fault", FAULTS, ids=lambda fault: fault.kind.label)
def test_health_console_and_gauge_agree(
    fault: Fault, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    reports = fault.reports()
    state = reports.state()
    monkeypatch.setattr(health.o, "connected", lambda *_: nullcontext())
    monkeypatch.setattr(health, "load_whole_state", lambda *_: state)
    for strict in (False, True):
        with pytest.raises(typer.Exit) if strict or fault.kind.fails else nullcontext():
            health.health(as_json=True, strict=strict)
        answer = json.loads(capsys.readouterr().out)
        assert picture_of(state).summary["warnings"] == answer["missing"] + answer["warnings"]
    kinds, samples = [problem["kind"] for problem in answer["problems"]], reports.samples()
    assert fault.kind.label in kinds
    assert all(samples[f'zkv_problems{{kind="{kind.label}"}}'] == kinds.count(kind.label) for kind in Kind)


HARMLESS = {
    "new cluster": says(LEADER, backups={}, uptime_s=DAY_S),
    "running upgrade": says(LEADER, version="0.2.0", uptime_s=99 * DAY_S),
    "point after a failure": says(LEADER, backups={"continuous": -5}, backup_failed_s=-9),
    "backup after a failed job": says(LEADER, backups={"full": -5}, backup_job_failed_s=-9),
    "failure long ago": says(LEADER, backups={"full": 0}, backup_failed_s=-8 * DAY_S),
    "ended continuous backup": says(LEADER, backups={"full": 0, "continuous": -8 * DAY_S}),
    "standby that follows": has_role(RoleKind.STANDBY),
    "retried scrub": says("n1", scrub_overdue_s=700),
    "old damage": says("n1", damage_age_s=2 * DAY_S),
    "valid certificate": gateway_says(certificate_expiry_s=15 * DAY_S),
    "one zone": placed("n1@a n2@a n3@a n4@a"),
    "two zones": placed("n1@a n2@a n3@b n4@b"),
    "two machines": placed("n1 n1+2 n2 n2+2"),
    "five replicas in three zones": placed("n1@a n2@a n3@b n4@b n5@c", replicas=5),
}


@pytest.mark.parametrize("change", HARMLESS.values(), ids=HARMLESS)
def test_harmless_state_is_no_problem(change: Change) -> None:
    change(reports := Reports())
    assert find_problems(reports.state()) == []


@pytest.mark.parametrize(
    ("change", "kind"),
    [
        (placed("n1@a n2@a n3@b n4@c", down="n4"), Kind.EMPTY_NODE_DOWN),
        (placed("n1@a n2@a n3@a n4@b n5@c n6@c", replicas=5), Kind.LASTING_MAJORITY),
    ],
)
def test_health_waits_for_no_move_that_will_not_come(change: Change, kind: Kind) -> None:
    change(reports := Reports())
    assert [problem.kind for problem in find_problems(reports.state())] == [kind]


@pytest.mark.parametrize(
    ("layout", "target", "named"),
    [
        ("n1@a n2@b n3@c n4@a", "n4", ["zone a"]),
        ("n1 n2 n3 n1+2", "n1+2", ["machine n1"]),
        ("n1@a n2@b n3@c n4@c", "n4", []),
    ],
)
def test_move_that_makes_a_majority_is_a_risk(layout: str, target: str, named: list[str]) -> None:
    placed(layout)(reports := Reports())
    risks = majority_risks(reports.state(), [(1, "n3", target)])
    assert [risk.partition(" gets a majority of the copies of shard 1,")[0] for risk in risks] == named


@pytest.mark.parametrize(
    ("layout", "kind"),
    [("n1@a n2@a n3@b n4@c", Kind.ZONE_MAJORITY), ("n1@a n1+2@a n2@a n3@a", Kind.MACHINE_MAJORITY)],
)
def test_balancer_ends_the_majority_that_health_waits_for(layout: str, kind: Kind) -> None:
    *first, last = [word.split("@") for word in layout.split()]
    fake = FakeCluster()
    for name, zone in first:
        fake.join(name, zone=zone)
    fake.run_until(lambda: fake.serves("default") and all(len(one.membership.voters) == 3 for one in fake.map.shards))

    def kinds() -> list[Kind]:
        return [problem.kind for problem in majority_problems(state_of({}, fake.map))]

    assert kinds() == []
    fake.join(last[0], zone=last[1])
    fake.run_until(lambda: kinds() == [kind])
    fake.run_until(lambda: not kinds(), 120_000)


def test_majority_does_not_stop_an_upgrade() -> None:
    placed("n1 n1+2 n2 n3")(reports := Reports())
    assert [problem.kind for problem in majority_problems(reports.state())] == [Kind.MACHINE_MAJORITY]
    for node, version in (("n1", "0.6.0"), ("n3", "0.5.0")):
        reports.answers[node] = reports.answers[node] | {"version": version}
    assert [problem.kind for problem in majority_problems(reports.state())] == [Kind.LASTING_MAJORITY]


def test_repair_onto_two_machines_stops_a_rolling_restart() -> None:
    placed("n1 n1+2 n2 n3", down="n3")(reports := Reports())
    assert [problem.kind for problem in find_problems(reports.state()) if problem.kind.fails] == [Kind.MACHINE_MAJORITY]
