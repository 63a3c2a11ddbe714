"""The shipped gateways in the simulator: each load passes under faults, and a seed replays."""

from collections import Counter
from typing import Any

import pytest

from tests.sim.traces import traces_in_another_process
from zkv.documents.store.document_snapshot import DocumentSnapshot
from zkv.documents.store.transactions.repetitions import RepeatedAttempt
from zkv.documents.store.writing.reservation_after_conflicts import Contention
from zkv.gateway.redis.cluster.cluster_rows import ClusterRows
from zkv.lab.loads.kinds import LOADS
from zkv.lab.sim.plan import Plan
from zkv.lab.sim.run import simulate
from zkv.net import machine
from zkv.server.slow_log import SLOW_LOG


@pytest.mark.slow
@pytest.mark.parametrize("load", [name for name in LOADS if name != "resharding"])
def test_load_passes_while_gateways_are_killed(load: str) -> None:
    plan = Plan(gateways=2, burst_ms=3_000, include=(load, "kill gateway", "resharding"))
    report = simulate(11, plan)
    assert (report.result, report.failures) == ("passed", [])
    assert report.outcomes[f"{load} done"] > 0
    assert report.cache_hits > 25 or load != "redis hot keys"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("load", "paths"),
    [
        ("mongo bank", [(RepeatedAttempt, "before_commit"), (DocumentSnapshot, "within")]),
        ("mongo appends", [(Contention, "_answer")]),
        ("redis bank", [(ClusterRows, "reserve")]),
    ],
)
def test_loads_reserve_after_conflicts(
    monkeypatch: pytest.MonkeyPatch, load: str, paths: list[tuple[type, str]]
) -> None:
    calls: Counter[str] = Counter()

    def count(owner: type, name: str) -> None:
        method = getattr(owner, name)

        def counted(*arguments: Any) -> Any:
            calls[name] += 1
            return method(*arguments)

        monkeypatch.setattr(owner, name, counted)

    for path in paths:
        count(*path)
    for seed in range(11, 21):  # not each seed has enough conflicts
        report = simulate(seed, Plan(gateways=3, burst_ms=3_000, include=(load, "pause gateway", "quiet")))
        assert (report.result, report.failures) == ("passed", [])
        if len(calls) == len(paths):
            break
    assert set(calls) == {name for _, name in paths}


@pytest.mark.slow
def test_slow_log_of_the_process_does_not_change_run(monkeypatch: pytest.MonkeyPatch) -> None:
    plan = Plan(gateways=2, burst_ms=500, include=("redis bank", "quiet"))
    trace = simulate(11, plan).trace
    monkeypatch.setattr(SLOW_LOG, "after_s", 0.001)
    assert simulate(11, plan).trace == trace
    assert SLOW_LOG.after_s == 0.001


@pytest.mark.release
def test_functions_of_the_machine_are_replaced_wherever_gateways_call_them(monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(*_: object) -> None:
        raise AssertionError("a function of the real machine was called")

    for name in machine.Machine._fields:
        monkeypatch.setattr(machine, name, refuse)
    report = simulate(1, Plan(gateways=3, burst_ms=1_000, include=tuple(LOADS)))
    assert (report.result, report.failures) == ("passed", [])


@pytest.mark.release
def test_seed_replays_with_another_hash_seed() -> None:
    plan = Plan(gateways=3, burst_ms=1_000, include=tuple(LOADS))
    assert traces_in_another_process("4711", range(1, 2), plan) == [simulate(1, plan).trace]


@pytest.mark.release
@pytest.mark.parametrize("seed", range(100, 140))
def test_seed_passes(seed: int) -> None:
    report = simulate(seed, Plan(gateways=2 + seed % 2, elastic=seed % 5 == 0))
    assert (report.result, report.failures) == ("passed", [])
