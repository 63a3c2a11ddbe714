"""The alert rules name metrics that exist. By promtool: each fires for its fault, and none in a healthy cluster."""

import json
import re
import shutil
import subprocess
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.monitoring.alert_rules import ROOT, RULES
from tests.monitoring.clusters import parsed
from tests.monitoring.faults import DAY_S, FAULTS, Fault, Reports
from tools.reference.metrics import sections
from zkv.cli.main import run

BACKUP = 'zkv_backup_last_success_timestamp_seconds{kind="full"}'
POINT = BACKUP.replace("full", "continuous")


class Case(NamedTuple):
    """After `minutes`, exactly these alerts fire.

    `dead`: processes. `series` replace healthy ones: a start and a step for each minute; None: no such series.
    `scraped`: the gateways that Prometheus reaches. `ended`: the series with this prefix end after a minute.
    """

    alerts: str
    minutes: int
    dead: tuple[str, ...] = ()
    series: dict[str, tuple[float, float] | None] | None = None
    scraped: tuple[str, ...] = ("g1", "g2")
    ended: str | None = None
    fault: Fault | None = None


CASES = [
    Case("", 27 * 60, series={BACKUP: (0, 60)}),
    Case(
        "", 20, series={'zkv_failed_logins_total{process="n1"}': (0, 2), 'zkv_restarts_total{process="n1"}': (9, 0.1)}
    ),
    Case("ZkvProcessDown", 2, ("c3",)),
    Case("ZkvProcessDown", 2, ("n3",)),
    Case("ZkvProcessDown ZkvScrapeFails", 2, ("g2",), scraped=("g1",)),
    Case("ZkvProcessDown ZkvNoLeadingCoordinator", 2, ("c2", "c3")),
    Case("ZkvProcessDown ZkvNoLeadingCoordinator", 2, ("c1", "c2", "c3")),
    Case("ZkvProcessDown ZkvShardsWithoutLeader", 2, ("n2", "n3")),
    Case("ZkvNoMetrics ZkvScrapeFails", 2, scraped=()),
    Case("ZkvDiskFull", 1, series={'zkv_disk_full{process="n1"}': (1, 0)}),
    Case("ZkvRestartsRepeatedly", 10, series={'zkv_restarts_total{process="n1"}': (0, 1)}),
    Case("ZkvRestartsRepeatedly", 10, series={'zkv_uptime_seconds{process="gateway/g1"}': (50, -1)}),
    Case("ZkvManyFailedLogins", 10, series={'zkv_failed_logins_total{process="gateway/g1"}': (0, 10)}),
    Case("", 20, series={POINT: (-120, 60)}),
    Case("ZkvContinuousBackupStalls", 16, series={POINT: (0, 0)}),
    Case("", 1, series={POINT: (-8 * DAY_S, 0)}),
    Case("ZkvProblemsUnknown", 8, ended="zkv_problems"),
    Case("ZkvNoMetrics", 4, ended="zkv_"),
    *[Case(f"ZkvProblem {fault.alerts}", fault.minutes, series=fault.series, fault=fault) for fault in FAULTS],
]


def test_command_prints_the_rules(capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["alerts"]) == 0
    assert capsys.readouterr().out == RULES


def test_each_alert_has_a_case_and_is_in_the_manual() -> None:
    alerts = set(re.findall(r"alert: (\w+)", RULES))
    assert alerts == {name for case in CASES for name in case.alerts.split()}
    assert alerts == set(re.findall(r"Zkv\w+", (ROOT / "docs/operate/monitor.md").read_text()))


def test_each_alert_about_the_present_state_is_a_problem_of_health() -> None:
    of_scrapes = {"ZkvNoMetrics", "ZkvScrapeFails", "ZkvProblemsUnknown"}
    of_past_events = {"ZkvRestartsRepeatedly", "ZkvManyFailedLogins"}
    of_problems = {name for case in CASES if case.fault for name in case.alerts.split()}
    assert set(re.findall(r"alert: (\w+)", RULES)) - of_problems == of_scrapes | of_past_events


def test_rules_and_dashboard_use_metrics_that_are_exported() -> None:
    used = set(re.findall(r"\bzkv_\w+", RULES + (ROOT / "packaging/grafana-dashboard.json").read_text()))
    exported = {series.partition("{")[0] for metrics in sections().values() for series in parsed(metrics.text())}
    assert len(used) > 25
    assert used - exported == set()


def series_of(case: Case) -> list[dict[str, str]]:
    """What Prometheus would store of a gateway's real output for the fake cluster."""
    found = (case.fault.reports() if case.fault else Reports(*case.dead)).samples()
    steps = {name: (value, 100 * ("_bucket" in name)) for name, value in found.items()} | (case.series or {})
    stored = {f'up{{job="zkv",instance="{name}"}}': (int(name in case.scraped), 0) for name in ("g1", "g2")}
    for instance in case.scraped:
        for series, step in steps.items():
            name, _, labels = series.partition("{")
            if step is not None and name in RULES and ("_bucket" not in name or "n1" in labels):
                stored[f'{name}{{job="zkv",instance="{instance}"{"," + labels if labels else "}"}'] = step
    lengths = {name: "1 stale" if case.ended and name.startswith(case.ended) else case.minutes for name in stored}
    return [{"series": name, "values": f"{a:f}{b:+f}x{lengths[name]}"} for name, (a, b) in stored.items()]


@pytest.mark.release
@pytest.mark.skipif(shutil.which("promtool") is None, reason="needs promtool")
def test_each_alert_fires_for_its_fault_and_for_no_other(tmp_path: Path) -> None:
    tests = []
    for case in CASES:
        firing = [{"labels": f'{{alertname="{name}"}}', "value": 1} for name in case.alerts.split()]
        query = 'group by (alertname) (ALERTS{alertstate="firing"})'
        if not firing:
            query = f'group by (alertname) (max_over_time(ALERTS{{alertstate="firing"}}[{case.minutes}m]))'
        checks = [{"expr": query, "eval_time": f"{case.minutes}m", "exp_samples": firing}]
        if case.fault:
            query = f'count(ALERTS{{alertname="ZkvProblem",alertstate="firing",kind="{case.fault.kind.label}"}})'
            checks.append({"expr": query, "eval_time": "5m", "exp_samples": [{"labels": "{}", "value": 1}]})
        tests.append({"name": str(case), "interval": "1m", "input_series": series_of(case), "promql_expr_test": checks})
    (tmp_path / "alerts.yml").write_text(RULES)
    (tmp_path / "cases.yml").write_text(json.dumps({"rule_files": ["alerts.yml"], "tests": tests}))
    for command in (["check", "rules", "alerts.yml"], ["test", "rules", "cases.yml"]):
        ended = subprocess.run(["promtool", *command], cwd=tmp_path, capture_output=True, text=True, check=False)
        assert ended.returncode == 0, ended.stdout + ended.stderr
    print(f"{RULES.count('- alert:')} alerts, {len(CASES)} cases")  # noqa: T201
