"""Tests of the order in which `zkv keys enforce` changes the processes, without processes."""

from dataclasses import dataclass, field

import pytest

from zkv.cli.processes import keys_enforce
from zkv.cli.processes.keys_enforce import Process, enforce
from zkv.core.protocol.key_migration import KeyStep, KeyStepAnswer, SetKeyStep
from zkv.errors import NotPossible

PROCESSES = [Process("coordinator", "h1:7400"), Process("n1", "h1:7410"), Process("n2", "h2:7410")]


@dataclass
class FakeCluster:
    """The steps of all processes; None: it accepts no keys."""

    steps: dict[str, KeyStep | None] = field(default_factory=lambda: dict.fromkeys(_addresses(), KeyStep.PLAIN))
    plain_hosts: tuple[str, ...] = ()
    unconnected: tuple[str, ...] = ()

    def ask(self, address: str, request: SetKeyStep, timeout_s: float) -> KeyStepAnswer | None:
        """Take the step, as a process does."""
        del timeout_s
        present = self.steps[address]
        if present is None:
            return None
        if request.step is not None and present.may_become(request.step):
            present = self.steps[address] = request.step
            others = [step or KeyStep.PLAIN for step in self.steps.values()]
            assert max(others) - min(others) <= 1, "a process is two steps ahead of another"
        return KeyStepAnswer(request.id, present, self.unconnected, self.plain_hosts)


def _addresses() -> list[str]:
    return [process.address for process in PROCESSES]


@pytest.fixture
def cluster(monkeypatch: pytest.MonkeyPatch) -> FakeCluster:
    fake = FakeCluster()
    monkeypatch.setattr(keys_enforce, "ask_directly", fake.ask)
    monkeypatch.setattr(keys_enforce, "_THREADS", 1)
    monkeypatch.setattr(keys_enforce, "_DISCONNECT_S", 0.0)
    monkeypatch.setattr(keys_enforce, "_CONNECT_S", 0.0)
    return fake


def refuse(hosts: list[str]) -> None:
    raise NotPossible(f"refused for {hosts}")


def test_all_processes_take_each_step_together(cluster: FakeCluster) -> None:
    enforce(PROCESSES, refuse)
    assert set(cluster.steps.values()) == {KeyStep.ENFORCED}
    enforce(PROCESSES, refuse)  # may be repeated


def test_a_process_without_keys_is_named(cluster: FakeCluster) -> None:
    cluster.steps["h2:7410"] = None
    with pytest.raises(NotPossible, match="accept no keys, or do not answer: n2 at h2:7410"):
        enforce(PROCESSES, refuse)
    assert cluster.steps["h1:7410"] is KeyStep.PLAIN


def test_nothing_changes_if_clients_without_keys_may_not_be_disconnected(cluster: FakeCluster) -> None:
    cluster.plain_hosts = ("10.0.0.9",)
    with pytest.raises(NotPossible, match=r"10\.0\.0\.9"):
        enforce(PROCESSES, refuse)
    assert set(cluster.steps.values()) == {KeyStep.PLAIN}
    enforce(PROCESSES, lambda hosts: None)
    assert set(cluster.steps.values()) == {KeyStep.ENFORCED}


def test_nothing_changes_if_a_firewall_blocks_the_secured_ports(cluster: FakeCluster) -> None:
    cluster.unconnected = ("h2:7410",)
    with pytest.raises(NotPossible, match="no connection to the secured ports of h2:7410"):
        enforce(PROCESSES, refuse)
    assert set(cluster.steps.values()) == {KeyStep.PLAIN}


def test_an_interrupted_command_can_be_repeated(cluster: FakeCluster) -> None:
    cluster.steps = {"h1:7400": KeyStep.CLOSE, "h1:7410": KeyStep.CONNECT, "h2:7410": KeyStep.CONNECT}
    cluster.plain_hosts = ("10.0.0.9",)
    with pytest.raises(NotPossible):
        enforce(PROCESSES, refuse)
    assert cluster.steps["h1:7410"] is KeyStep.CONNECT
    enforce(PROCESSES, lambda hosts: None)
    assert set(cluster.steps.values()) == {KeyStep.ENFORCED}
