"""The crossed load: its seeds pass and replay, and each event hits each use."""

import json

import pytest

from tests.sim.traces import traces_in_another_process
from zkv.cli.main import run
from zkv.core.node.catch_up.streams import LogStreams
from zkv.core.node.parked_reads import ParkedReads
from zkv.core.shard.derived.expiry_index import ExpiryIndex
from zkv.lab.sim.crossed import matrix
from zkv.lab.sim.crossed.loads import KINDS
from zkv.lab.sim.crossed.matrix import EVENTS, REASONS, USES, Matrix
from zkv.lab.sim.crossed.settings import LARGE_DATA
from zkv.lab.sim.environment.ingesting_engine import _StoredRows
from zkv.lab.sim.plan import Plan
from zkv.lab.sim.run import simulate

_SEEDS_MAX = 30  # to fill the cells of one event


@pytest.mark.parametrize("uses", [matrix.NATIVE_USES[:5], matrix.NATIVE_USES[5:]], ids=["rows", "services"])
def test_uses_pass_under_events(uses: tuple[str, ...]) -> None:
    for seed in range(5, 10):  # the few events of a short run can miss all uses
        report = simulate(seed, Plan(crossed=True, include=(*uses, matrix.SPLIT, matrix.MOVE, matrix.QUOTA)))
        assert (report.result, report.failures) == ("passed", [])
        if report.coverage:
            break
    assert [use for use in uses if f"{use} done" not in report.outcomes] == []
    assert report.coverage


@pytest.mark.slow
@pytest.mark.interpreted
def test_large_data_reaches_its_mechanisms(monkeypatch: pytest.MonkeyPatch) -> None:
    def watch(owner: type, name: str) -> None:
        def watched(*arguments: object) -> object:
            if result := original(*arguments):
                missed.pop(owner, None)
            return result

        original = getattr(owner, name)
        monkeypatch.setattr(owner, name, watched)

    missed = {_StoredRows: "ingest", LogStreams: "_read_ahead", ParkedReads: "takes", ExpiryIndex: "build"}
    for owner, name in missed.items():
        watch(owner, name)
    kinds = (LARGE_DATA, matrix.PLAIN_WRITES, matrix.TTLS, matrix.SPLIT, matrix.FULL_DISK, matrix.LEADER_CHANGE)
    for seed in range(1, _SEEDS_MAX + 1):
        if missed:
            assert simulate(seed, Plan(crossed=True, bursts=2, include=kinds)).failures == []
    assert not missed


@pytest.mark.slow
def test_nested_memoized_calls_pass_while_leaders_are_killed() -> None:
    for seed in range(1, 4):
        report = simulate(seed, Plan(crossed=True, include=(matrix.MEMOIZED_CALLS, matrix.LEADER_CHANGE)))
        assert (report.result, report.failures) == ("passed", [])
        assert report.outcomes["memoized calls done"]


@pytest.mark.slow
def test_app_passes_while_it_is_split_and_its_leaders_are_killed() -> None:
    report = simulate(1, Plan(crossed=True, bursts=2, include=(matrix.APPS, matrix.LEADER_CHANGE)))
    assert (report.result, report.failures) == ("passed", [])
    assert {"apps orders", "apps duplicates", "apps splits", "apps merges"} <= report.outcomes.keys()


@pytest.mark.slow
def test_rows_are_right_or_listed_after_all_copies_were_damaged() -> None:
    report = simulate(1, Plan(crossed=True, include=("last copy",)))
    assert (report.result, report.failures) == ("passed", [])
    assert any(outcome.startswith("recovery") for outcome in report.outcomes)


def test_each_use_belongs_to_one_kind_of_load() -> None:
    assert sorted(use for kind in KINDS for use in kind.uses) == sorted(USES)


@pytest.mark.slow
def test_seed_replays_and_a_plan_skips_a_shot() -> None:
    plan = Plan(crossed=True, include=matrix.NATIVE_USES)
    report = simulate(4, plan)
    assert traces_in_another_process("4711", range(4, 5), plan) == [report.trace]
    assert "shot 1" in report.strikes
    assert "shot 1" not in simulate(4, Plan(crossed=True, include=matrix.NATIVE_USES, skip=("shot 1",))).strikes


@pytest.mark.slow
def test_command_prints_the_sum_of_parallel_runs(capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["sim", "--runs", "2", "--jobs", "2", "--coverage", "--json"]) == 0
    *reports, last = map(json.loads, capsys.readouterr().out.splitlines())
    expected = Matrix()
    for report in reports:
        expected.add(report["coverage"])
    assert expected.hits
    assert last == {"coverage": expected.as_dict()}


@pytest.mark.slow
@pytest.mark.parametrize("event", EVENTS)
def test_event_hits_each_use_unless_a_reason_is_stated(event: str) -> None:
    found = Matrix()

    def missed() -> list[str]:
        return [use for use, own_event in found.empty_cells() if own_event == event]

    for seed in range(1, _SEEDS_MAX + 1):
        if missed():
            writes = [matrix.PLAIN_WRITES] if missed()[0] in matrix.NATIVE_USES else []  # some uses only read
            report = simulate(seed, Plan(crossed=True, include=(event, *missed(), *writes)))
            assert (seed, report.failures) == (seed, [])
            found.add(report.coverage)
    assert missed() == []
    assert [cell for cell in REASONS if found.hits[cell]] == []


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(1, 41))
def test_seed_passes(seed: int) -> None:
    report = simulate(seed, Plan(crossed=True, coordinators=3 if seed % 10 == 0 else 1))
    assert (report.result, report.failures) == ("passed", [])
