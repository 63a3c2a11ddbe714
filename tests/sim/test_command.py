"""The output and exit codes of `zkv sim`."""

import json
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest

from tests.cluster.waits import wait_until
from tests.processes import is_running
from zkv.cli.main import run
from zkv.lab.sim import run as runs
from zkv.lab.sim.plan import Plan
from zkv.lab.sim.report import Report

QUICK = ["--plan", '{"burst_ms":500,"clients":2,"without":["trial","last node","no word","large values"]}']


def test_single_run_prints_full_report(capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["sim", "--seed", "3", *QUICK]) == 0
    output = capsys.readouterr().out.splitlines()
    assert output[0].startswith("seed 3: passed, trace ")
    assert output[1].strip().split()[1:3] == ["s", "simulated,"]


@pytest.mark.release
def test_many_runs_print_json_reports_and_summary(capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["sim", "--seed", "3", "--runs", "3", "--jobs", "2", "--json", *QUICK]) == 0
    output = capsys.readouterr()
    reports = [json.loads(line) for line in output.out.splitlines()]
    assert [(report["seed"], report["result"]) for report in reports] == [(3, "passed"), (4, "passed"), (5, "passed")]
    assert output.err.startswith("3 runs, 0 not passed, ")


@pytest.mark.slow
def test_killed_search_leaves_no_worker_process() -> None:
    command = [sys.executable, "-m", "zkv", "sim", "--runs", "100000", "--jobs", "2", "--json", *QUICK]
    with subprocess.Popen(command, stdout=subprocess.PIPE, start_new_session=True) as search:
        assert search.stdout is not None
        assert search.stdout.readline(), "a run is complete and others are in progress"
        search.kill()
    wait_until(lambda: not is_running(-search.pid), "all processes of the search have exited")


@pytest.mark.slow
def test_trace_option_prints_events(capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["sim", "--seed", "3", "--trace", *QUICK]) == 0
    output = capsys.readouterr().out
    for part in ("the tables are ready", "leads shard", "faults end"):
        assert part in output


@pytest.mark.slow
@pytest.mark.parametrize("result", ["failed", "unknown"])
def test_search_stops_at_first_seed_that_does_not_pass(
    result: str, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    real = runs.simulate

    def simulate(seed: int, plan: Plan) -> Report:
        report = real(seed, plan)
        return replace(report, result=result) if seed == 4 else report  # type: ignore[arg-type]

    monkeypatch.setattr("zkv.lab.sim.search.simulate", simulate)
    assert run(["sim", "--seed", "3", "--runs", "9", *QUICK]) == 1
    output = capsys.readouterr()
    assert output.out.startswith(f"seed 4: {result}")
    assert output.err.startswith("2 runs, 1 not passed")


def test_invalid_plan_is_usage_error(capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["sim", "--plan", '{"burst":1}']) == 2
    assert capsys.readouterr().err.startswith("zkv: a plan cannot be read: Object contains unknown field `burst`")


@pytest.mark.release
def test_balance_simulation_prints_plots_and_writes_json(capsys: pytest.CaptureFixture[str], tmp_path: Path) -> None:
    command = ["sim-placement", "--nodes", "8", "--shards", "60", "--still", "1", "--moving", "1", "--rest", "0"]
    plot = tmp_path / "day.png"
    assert run([*command, "--plot", str(plot)]) == 0
    assert "0 shards moved twice in their cooling time" in capsys.readouterr().out
    assert plot.read_bytes().startswith(b"\x89PNG")
    assert run([*command, "--json"]) == 0
    result = json.loads(capsys.readouterr().out)
    assert [hour["load"] for hour in result["hours"]] == ["start", "still", "moving"]
    assert result["day"]["nodes"] == 8
    assert result["moves"] == sum(hour["moves"] for hour in result["hours"]) > 0
