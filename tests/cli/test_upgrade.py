"""`zkv upgrade finish` and the reminder of `zkv status`, with the answers of a fake cluster."""

import json
from collections.abc import Callable
from contextlib import nullcontext
from dataclasses import replace
from itertools import count
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec import structs

import zkv
from tests.core.coordinator.unfinished import unfinished_cluster
from tests.monitoring.clusters import NODES, answers_of, gateway, state_with
from zkv.cli import options
from zkv.cli.cluster import status, upgrade_command
from zkv.cli.main import run
from zkv.core.protocol.features import OLDEST_PROTOCOL
from zkv.core.protocol.messages import AdminError
from zkv.monitoring.cluster_state import ClusterState
from zkv.monitoring.gateways import Gateway, GatewayReport
from zkv.monitoring.upgrade_release_checks import reminder


class Scene:
    """A cluster of this release. The commands of `run` talk to it."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
        self.fake = unfinished_cluster(*NODES)
        self.releases: dict[str, str] = {}
        self.dead: list[str] = []
        self.gateways: list[Gateway] | None = []
        self._capsys = capsys
        self._ids = count(100)
        monkeypatch.setattr(options, "connected", lambda *_: nullcontext(self))
        monkeypatch.setattr(status, "load_whole_state", lambda *_: self.state())
        monkeypatch.setattr(upgrade_command, "load_server_state", lambda *_: self.state())

    def state(self) -> ClusterState:
        answers = answers_of(self.fake, *self.dead)
        for name, answer in answers.items():
            if answer is not None:
                answer["version"] = self.releases.get(name, zkv.__version__)
        return replace(state_with(self.fake, answers), gateways=self.gateways)

    def ask(self, request: Any) -> Any:
        number = next(self._ids)
        self.fake.ask(structs.replace(request.command, id=number))
        self.fake.run_until(lambda: self.fake.answer_to(number) is not None)
        if isinstance(answer := self.fake.answer_to(number), AdminError):
            raise zkv.NotPossible(str(answer))
        return SimpleNamespace(result=lambda: None)

    def run(self, *words: str) -> tuple[int, str]:
        code, output = run(list(words)), self._capsys.readouterr()
        return code, output.out + output.err


@pytest.fixture
def scene(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Scene:
    return Scene(monkeypatch, capsys)


def test_status_names_the_command_until_it_has_run(scene: Scene) -> None:
    assert "`zkv upgrade finish`" in json.loads(scene.run("status", "--json")[1])["upgrade"]
    code, output = scene.run("upgrade", "finish")
    assert code == 0
    assert all(one in output for one in ("The upgrade is finished, and has enabled", "data format", "`zkv migrate`"))
    assert json.loads(scene.run("upgrade", "finish", "--json")[1]) == {"finished": True, "enabled": []}
    assert json.loads(scene.run("status", "--json")[1])["upgrade"] is None


def test_older_processes_are_named(scene: Scene) -> None:
    scene.releases = {"n2": "0.3.0", "c3:7400": "0.3.0"}
    scene.gateways = [gateway("g1", 120), Gateway(GatewayReport("g2", zkv.__version__, {}))]
    older = "upgrade node n2 (0.3.0), coordinator c3 (0.3.0), gateway g1 (0.3.0)"
    code, output = scene.run("upgrade", "finish")
    assert (code, older in output, "gateways forget" in output) == (1, True, True)
    mixed = f"the releases are mixed: {older} to {zkv.__version__}"
    assert reminder(scene.state()).startswith(f"{mixed}; each process can return")


def test_command_can_be_repeated_beside_an_older_gateway(scene: Scene) -> None:
    assert scene.run("upgrade", "finish")[0] == 0
    scene.gateways = [gateway("g1", 1)]
    assert scene.run("upgrade", "finish")[0] == 0
    assert reminder(scene.state()) == f"the releases are mixed: upgrade gateway g1 (0.3.0) to {zkv.__version__}"


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        (lambda scene: scene.dead.append("n2"), "the release of n2 is unknown"),
        (lambda scene: scene.dead.extend(["c1", "c2"]), "no leading coordinator"),
        (lambda scene: setattr(scene, "gateways", None), "the gateways are unknown"),
    ],
    ids=["node", "coordinators", "gateways"],
)
def test_unknown_release_is_refused(scene: Scene, change: Callable[[Scene], None], reason: str) -> None:
    scene.fake.state.protocol = OLDEST_PROTOCOL  # as the last release has recorded it
    change(scene)
    code, output = scene.run("upgrade", "finish")
    assert (code, reason in output) == (options.UNAVAILABLE, True)


def test_node_that_failed_after_its_upgrade_is_no_obstacle(scene: Scene) -> None:
    scene.dead.append("n2")
    assert scene.run("upgrade", "finish")[0] == 0
