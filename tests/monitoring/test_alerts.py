"""The alert rules name metrics that exist. By promtool: each fires for its fault, and none in a healthy cluster."""

import json
import re
import shutil
import subprocess
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.core.coordinator.fake_cluster import serving_cluster
from tests.monitoring.alert_rules import ROOT, RULES
from tests.monitoring.clusters import NODES, answers_of, gateway, parsed, samples
from tools.reference.metrics import sections
from zkv.cli.main import run

DAY_S = 86_400
BACKUP = 'zkv_backup_last_success_timestamp_seconds{kind="full"}'
POINT = BACKUP.replace("full", "continuous")
QUOTA = '{table="default",when_full="refuse"}'
FLUSHES = 'zkv_log_flush_duration_seconds_bucket{process="n1",le="%s"}'
CERTIFICATE = 'zkv_certificate_expiry_timestamp_seconds{process="gateway/g1"}'


class Case(NamedTuple):
    """After `minutes`, exactly these alerts fire.

    `dead`: processes. `series` replace healthy ones: a start and a step for each minute; None: no such series.
    `scraped`: the gateways that Prometheus reaches.
    """

    alerts: str
    minutes: int
    dead: tuple[str, ...] = ()
    series: dict[str, tuple[float, float] | None] | None = None
    scraped: tuple[str, ...] = ("g1", "g2")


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
    Case("ZkvProcessDown ZkvTooFewCopies", 6, ("n3",)),
    Case("ZkvNoMetrics ZkvScrapeFails", 2, scraped=()),
    Case("ZkvDiskFull", 1, series={'zkv_disk_full{process="n1"}': (1, 0)}),
    Case("ZkvDiskFillsUp", 11, series={'zkv_disk_free_bytes{process="n1"}': (1, 0)}),
    Case("ZkvDiskFillsUp", 11, series={'zkv_disk_low{process="n1"}': (1, 0)}),
    Case("ZkvReplicaLags", 6, series={'zkv_replica_lag_entries{process="n1"}': (20_000, 0)}),
    Case("ZkvDamageFound", 2, series={'zkv_damage_found_total{process="n1"}': (0, 1)}),
    Case("ZkvDamageNotRepaired", 31, series={'zkv_damaged_replicas{process="n1"}': (1, 0)}),
    Case("ZkvSlowDisk", 15, series={FLUSHES % "+Inf": (4, 110)}),
    Case("ZkvRestartsRepeatedly", 10, series={'zkv_restarts_total{process="n1"}': (0, 1)}),
    Case("ZkvRestartsRepeatedly", 10, series={'zkv_uptime_seconds{process="gateway/g1"}': (50, -1)}),
    Case("ZkvQuotaFillsUp", 11, series={f"zkv_table_quota_used_bytes{QUOTA}": (95, 0)}),
    Case("ZkvMixedVersions", 361, series={'zkv_version_info{process="n4",role="node",version="unknown"}': (1, 0)}),
    Case("ZkvCertificateExpires", 1, series={CERTIFICATE: (13 * DAY_S, 0)}),
    Case("ZkvManyFailedLogins", 10, series={'zkv_failed_logins_total{process="gateway/g1"}': (0, 10)}),
    Case("ZkvBackupTooOld", 1, series={BACKUP: (-2 * DAY_S, 0)}),
    Case("", 20, series={POINT: (-120, 60)}),
    Case("ZkvContinuousBackupStalls", 16, series={POINT: (0, 0)}),
    Case("", 1, series={POINT: (-8 * DAY_S, 0)}),
    Case("ZkvNoBackup", 27 * 60, series={BACKUP: None, BACKUP.replace("full", "partial"): (0, 60)}),
]


def test_command_prints_the_rules(capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["alerts"]) == 0
    assert capsys.readouterr().out == RULES


def test_each_alert_has_a_case_and_is_in_the_manual() -> None:
    alerts = set(re.findall(r"alert: (\w+)", RULES))
    assert alerts == {name for case in CASES for name in case.alerts.split()}
    assert alerts == set(re.findall(r"Zkv\w+", (ROOT / "docs/operate/monitor.md").read_text()))


def test_rules_and_dashboard_use_metrics_that_are_exported() -> None:
    used = set(re.findall(r"\bzkv_\w+", RULES + (ROOT / "packaging/grafana-dashboard.json").read_text()))
    exported = {series.partition("{")[0] for metrics in sections().values() for series in parsed(metrics.text())}
    assert len(used) > 25
    assert used - exported == set()


def series_of(case: Case) -> list[dict[str, str]]:
    """What Prometheus would store of a gateway's real output for the fake cluster."""
    fake = serving_cluster(*NODES)
    for name in set(case.dead) & set(NODES):
        fake.kill(name)
    fake.run(5_000)
    answers = answers_of(fake, *case.dead)
    for status in filter(None, answers.values()):
        status["quotas"] = {"default": {"max_bytes": 100, "when_full": "refuse", "used_bytes": 80}}
        status["backups"] = {"full": 1}
    gateways = [gateway(name, 60 * (name in case.dead), certificate_expiry_s=90 * DAY_S) for name in ("g1", "g2")]
    found = samples(fake, answers, gateways)
    steps = {name: (value, 100 * ("_bucket" in name)) for name, value in found.items()} | (case.series or {})
    stored = {f'up{{job="zkv",instance="{name}"}}': (int(name in case.scraped), 0) for name in ("g1", "g2")}
    for instance in case.scraped:
        for series, step in steps.items():
            name, _, labels = series.partition("{")
            if step is not None and name in RULES and ("_bucket" not in name or "n1" in labels):
                stored[f'{name}{{job="zkv",instance="{instance}"{"," + labels if labels else "}"}'] = step
    return [{"series": name, "values": f"{a:f}{b:+f}x{case.minutes}"} for name, (a, b) in stored.items()]


@pytest.mark.release
@pytest.mark.skipif(shutil.which("promtool") is None, reason="needs promtool")
def test_each_alert_fires_for_its_fault_and_for_no_other(tmp_path: Path) -> None:
    tests = []
    for case in CASES:
        firing = [{"labels": f'{{alertname="{name}"}}', "value": 1} for name in case.alerts.split()]
        query = 'group by (alertname) (ALERTS{alertstate="firing"})'
        if not firing:
            query = f'group by (alertname) (max_over_time(ALERTS{{alertstate="firing"}}[{case.minutes}m]))'
        check = {"expr": query, "eval_time": f"{case.minutes}m", "exp_samples": firing}
        tests.append(
            {"name": str(case), "interval": "1m", "input_series": series_of(case), "promql_expr_test": [check]}
        )
    (tmp_path / "alerts.yml").write_text(RULES)
    (tmp_path / "cases.yml").write_text(json.dumps({"rule_files": ["alerts.yml"], "tests": tests}))
    for command in (["check", "rules", "alerts.yml"], ["test", "rules", "cases.yml"]):
        ended = subprocess.run(["promtool", *command], cwd=tmp_path, capture_output=True, text=True, check=False)
        assert ended.returncode == 0, ended.stdout + ended.stderr
    print(f"{RULES.count('- alert:')} alerts, {len(CASES)} cases")  # noqa: T201
