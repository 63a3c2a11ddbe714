"""End-to-end tests of `zkv chaos`: results, files, detection of planted faults, and cleanup."""

import json
import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import msgspec
import pytest

from zkv.lab.chaos.event_log import FaultInterval
from zkv.lab.chaos.history_stats import FINAL
from zkv.lab.chaos.verdict import RunData, judge_run
from zkv.lab.loads.kinds import REAL_LOADS
from zkv.testing import Cluster
from zkv.testing.checkers.history import Call, Verb, from_lines
from zkv.testing.ports import ClaimedPorts

pytestmark = pytest.mark.cluster

CHAOS = [sys.executable, "-m", "zkv", "chaos"]


def chaos(*arguments: str, expected: int = 0) -> dict[str, object]:
    completed = subprocess.run(
        [*CHAOS, *arguments, "--rate", "100", "--json"], capture_output=True, text=True, timeout=240
    )
    assert completed.returncode == expected, completed.stderr + completed.stdout
    verdict: dict[str, object] = json.loads(completed.stdout)
    return verdict


def processes_of(directory: Path) -> list[str]:
    """The command lines of all processes that mention the directory."""
    found = []
    for process in Path("/proc").iterdir():
        if process.name.isdecimal() and process.name != str(os.getpid()):
            try:
                command_line = (process / "cmdline").read_bytes().decode(errors="replace")
            except OSError:
                continue
            if str(directory) in command_line:
                found.append(command_line)
    return found


def history(directory: Path) -> list[Call]:
    return from_lines(line for path in directory.glob("history-*.jsonl") for line in path.read_bytes().splitlines())


@pytest.fixture(scope="module")
def kept(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The directory of a short run that passed."""
    directory = tmp_path_factory.mktemp("chaos") / "kept"
    verdict = chaos("--for", "8s", "--seed", "5", "--faults", "kill-leader", "--keep", str(directory))
    assert verdict["passed"] is True
    assert (verdict["lost"], verdict["doubled"], verdict["linearizable"]) == (0, 0, "yes")
    assert {"transfer", "lock", "expiring row"} <= msgspec.convert(verdict["operations"], dict[str, object]).keys()
    return directory


@pytest.mark.release
def test_lone_callers_get_steady_turns(tmp_path: Path) -> None:
    verdict = chaos("--for", "5s", "--seed", "5", "--lone", "--faults", "pause-node", "--keep", str(tmp_path / "kept"))
    assert verdict["steady_turns"] != 0


@pytest.mark.release
def test_run_leaves_history_logs_plot_and_no_process(kept: Path) -> None:
    files = {path.relative_to(kept).as_posix() for path in kept.rglob("*") if path.is_file()}
    logs = {f"cluster/{name}.log" for name in ("coordinator", "node1", "node2", "node3")}
    histories = {f"{kind}-{name}.jsonl" for kind in ("history", "applications") for name in ("p1", "p2", "p3", "final")}
    assert logs | histories | {"events.log", "verdict.json", "timeline.png"} <= files
    assert (kept / "timeline.png").read_bytes().startswith(b"\x89PNG")
    assert processes_of(kept) == []
    events = (kept / "events.log").read_text()
    assert "kill -9 of node" in events
    calls = history(kept)
    assert {call.op for call in calls} == set(Verb)
    assert {call.client.partition(".")[0] for call in calls} == {"p1", "p2", "p3", FINAL}
    assert any(call.stale_ms is not None for call in calls)


@pytest.mark.parametrize("fault", ["lost write", "lost element", "doubled increment", "stale read"])
def test_history_with_one_planted_fault_fails(kept: Path, fault: str) -> None:
    calls = history(kept)
    place, changed = plant_fault(calls, fault)
    calls[place] = changed
    verdict = judge_run(calls, RunData(5, 12.0, kept, {}, [FaultInterval("kill-leader", 0)], []), lambda call: 0)
    assert not verdict.passed
    assert verdict.lost == (fault == "lost element")
    assert (verdict.linearizable == "no") == (fault != "lost element")


def plant_fault(calls: list[Call], fault: str) -> tuple[int, Call]:
    """A call of the history, changed as if the cluster had failed."""
    for place, call in enumerate(calls):
        outcome = call.outcome
        if outcome is None or call.stale_ms is not None:
            continue
        if fault == "lost write" and call.client == FINAL and outcome.value is not None:
            return place, with_outcome(call, value=None, found=False)
        if fault == "lost element" and call.client == FINAL and outcome.members:
            return place, with_outcome(call, members=outcome.members[1:])
        if fault == "doubled increment" and call.op is Verb.INCREMENT and call.effect == "done":
            return place, with_outcome(call, value=str(int(outcome.value or 0) + (call.args.by or 0)))
        if fault == "stale read" and call.op is Verb.GET and outcome.found and call.client != FINAL:
            older = [one for one in calls if one.key == call.key and one.op is Verb.PUT and one.effect == "done"]
            first = min(older, key=lambda one: one.invoked_ns, default=call)
            later = [one for one in older if (first.completed_ns or 0) < one.invoked_ns]
            if any((one.completed_ns or call.invoked_ns) < call.invoked_ns for one in later):
                version = first.outcome.version if first.outcome is not None else None
                return place, with_outcome(call, value=first.args.value, version=version)
    raise AssertionError(f"the history has no call for a {fault}")


def with_outcome(original: Call, **outcome: object) -> Call:
    assert original.outcome is not None
    return msgspec.structs.replace(original, outcome=msgspec.structs.replace(original.outcome, **outcome))


@pytest.mark.release  # bin/chaos covers most of it
def test_run_without_namespaces_uses_proxies(tmp_path: Path) -> None:
    arguments = ("--for", "1ms", "--seed", "2", "--no-namespaces", "--faults", "cut-leader,full-disk")
    verdict = chaos(*arguments, "--keep", str(tmp_path / "kept"))
    assert verdict["passed"] is True
    assert verdict["skipped"] == {"full-disk": "--no-namespaces is set"}
    assert [one["kind"] for one in msgspec.convert(verdict["faults"], list[dict[str, object]])] == ["cut-leader"]


@pytest.mark.release  # bin/chaos covers most of it
def test_kills_during_splits_and_merges_lose_nothing(tmp_path: Path) -> None:
    arguments = ("--for", "4s", "--seed", "3", "--coordinators", "3", "--faults", "kill-amid-split,kill-amid-merge")
    verdict = chaos(*arguments, "--keep", str(tmp_path / "kept"))
    assert verdict["passed"] is True
    events = (tmp_path / "kept" / "events.log").read_text()
    assert "split at" in events
    assert "kill -9 of" in events
    assert "merge at" in events


@pytest.mark.release  # bin/chaos covers most of it
def test_existing_cluster_is_left_unchanged(tmp_path: Path) -> None:
    with Cluster(nodes=3) as cluster, cluster.client() as client:
        pids = [cluster.pid(name) for name in cluster.names]
        client.put("mine", "kept")
        verdict = chaos("--address", cluster.address, "--yes", "--for", "4s", "--keep", str(tmp_path / "kept"))
        assert verdict["passed"] is True
        kinds = {one["kind"] for one in msgspec.convert(verdict["faults"], list[dict[str, object]])}
        assert kinds
        assert kinds <= {"garbage", "split-and-merge"}
        assert client.get("mine") == b"kept"
        assert [info.name for info in client.shard_map().tables] == ["default"]
        assert [cluster.pid(name) for name in cluster.names] == pids
        assert cluster.died() == {}


def test_existing_cluster_requires_confirmation(tmp_path: Path) -> None:
    with ClaimedPorts(1) as claimed:  # an address without a server
        address = f"127.0.0.1:{claimed.ports[0]}"
        completed = subprocess.run([*CHAOS, "--address", address], capture_output=True, text=True)
    assert completed.returncode == 2
    assert "--yes" in completed.stderr


@pytest.mark.release  # `zkv up` and the simulator end in the same way
@pytest.mark.parametrize("signal_number", [signal.SIGINT, signal.SIGTERM], ids=["Ctrl-C", "SIGTERM"])
def test_interrupted_run_leaves_no_process(tmp_path: Path, signal_number: signal.Signals) -> None:
    directory = tmp_path / "kept"
    command = [*CHAOS, "--for", "60s", "--faults", "pause-node,cut-node", "--keep", str(directory)]
    # A shell starts background processes with SIGINT ignored, and children inherit that.
    running = subprocess.Popen(
        command, stderr=subprocess.PIPE, text=True, preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL)
    )
    assert running.stderr is not None
    for line in running.stderr:
        if "SIGSTOP of" in line or "cut: " in line:
            break
    assert len(processes_of(directory)) > 4
    running.send_signal(signal_number)
    running.communicate(timeout=60)
    assert running.returncode == 130
    end = time.monotonic() + 30
    while processes_of(directory):
        assert time.monotonic() < end, processes_of(directory)
        time.sleep(0.05)


@pytest.mark.release
@pytest.mark.timing  # a dozen processes need the cores, or some load completes no step
def test_loads_of_gateways_pass_while_gateways_are_killed(tmp_path: Path) -> None:
    """One gateway is down most of the time, so a load whose step has several commands needs many tries."""
    verdict = chaos("--for", "60s", "--gateways", "2", "--faults", "kill-gateway", "--keep", str(tmp_path / "kept"))
    checks = msgspec.convert(verdict["checks"], dict[str, str])
    assert [checks[name] for name in REAL_LOADS] == ["passed"] * len(REAL_LOADS)
    assert processes_of(tmp_path) == []


@pytest.mark.release
@pytest.mark.skipif(sys.platform != "linux", reason="the proxy needs Linux")
def test_run_on_thin_links_passes(tmp_path: Path) -> None:
    options = ["--network", "thin", "--no-namespaces", "--faults", "kill-leader", "--keep", str(tmp_path)]
    assert chaos("--for", "5s", "--seed", "1", *options)["passed"] is True


@pytest.mark.release
def test_load_of_tenants_passes_while_leaders_are_killed(tmp_path: Path) -> None:
    verdict = chaos("--for", "10s", "--tenants", "--faults", "kill-leader", "--keep", str(tmp_path / "kept"))
    checks = msgspec.convert(verdict["checks"], dict[str, str])
    assert checks["tenants"] == checks["copies"] == "passed"
