"""A process that would serve everybody listens only on loopback, unless its network is trusted."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from zkv.cli.main import run
from zkv.exit_codes import Exit
from zkv.gateway import run as gateway
from zkv.gateway.workers import parent
from zkv.net.keys import ADMIN_FILE, NODE_FILE, PROCESS_KEYS, make_key_files
from zkv.server import run as server

NODE = "node --id n --data data --join 127.0.0.1:7400 --advertise n:7410"
COORDINATOR = "coordinator --id c --data data"
COMMANDS = [
    f"{NODE} --listen {{}}:7410",
    f"{NODE} --listen 127.0.0.1:7410 --metrics {{}}:7490",
    f"{COORDINATOR} --group c=c:7400/7401 --listen {{}}:7400 --publish 127.0.0.1:7401",
    f"{COORDINATOR} --group c=c:7400/7401 --listen 127.0.0.1:7400 --publish {{}}:7401",
    *[f"gateway --{protocol} {{}}:7000" for protocol in ("http", "redis", "redis-cluster", "mongos", "course")],
    "gateway --http 127.0.0.1:7480 --metrics {}:7490",
]
ROLES = [COMMANDS[0], COMMANDS[2], COMMANDS[4]]
OTHER = "192.0.2.1"


@pytest.fixture(autouse=True)
def started(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[list[Any]]:
    """The settings of each process that a command would run. Those of a gateway are its `AccessOptions`."""
    settings: list[Any] = []
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(server, "run_node", lambda given: settings.append(given) or 0)
    monkeypatch.setattr(server, "run_coordinator", lambda given: settings.append(given) or 0)
    monkeypatch.setattr(gateway, "serve", lambda *_, **named: named["access_options"])
    monkeypatch.setattr(gateway, "run", settings.append)
    monkeypatch.setattr(parent, "run_workers", lambda *given: settings.append(given) or 0)
    yield settings
    PROCESS_KEYS.clear()


def refusal(command: str) -> Exit:
    return Exit.START if command.startswith("gateway") else Exit.USAGE


def with_keys(command: str) -> list[str]:
    make_key_files(Path("keys"))
    return [*command.split(), "--keys", f"keys/{ADMIN_FILE if command.startswith('gateway') else NODE_FILE}"]


@pytest.mark.parametrize(
    "command", [*COMMANDS, f"{COMMANDS[0]} --nodes 2", f"{COMMANDS[4]} --workers 2", *[f"{r} --check" for r in ROLES]]
)
def test_other_address_is_refused_before_the_start(
    command: str, started: list[Any], capsys: pytest.CaptureFixture[str]
) -> None:
    assert run(command.format(OTHER).split()) == refusal(command)
    message = capsys.readouterr().err
    assert all(part in message for part in (OTHER, "--keys", "127.0.0.1", "--trusted-network", "ZKV_TRUSTED_NETWORK=1"))
    assert (started, list(Path().iterdir())) == ([], [])


@pytest.mark.parametrize("command", ROLES)
def test_only_loopback_needs_no_decision(command: str) -> None:
    for host in ("127.0.0.1", "127.1.2.3", "localhost", "[::1]"):
        assert run(command.format(host).split()) == 0, host
    for host in ("0.0.0.0", "*", "[::]", "node1", "127.0.0.1.example"):
        assert run(command.format(host).split()) == refusal(command), host


@pytest.mark.parametrize("command", ROLES)
def test_option_file_or_variable_trusts_the_network(command: str, monkeypatch: pytest.MonkeyPatch) -> None:
    words = command.format(OTHER).split()
    Path("zkv.toml").write_text("trusted-network = true")
    assert run([*words, "--trusted-network"]) == 0
    assert run([*words, "--config", "zkv.toml"]) == 0
    for value, status in (("1", 0), ("0", refusal(command))):
        monkeypatch.setenv("ZKV_TRUSTED_NETWORK", value)
        assert run(words) == status


@pytest.mark.parametrize("command", ROLES)
def test_keys_suffice_unless_an_option_admits_everybody(command: str, capsys: pytest.CaptureFixture[str]) -> None:
    words = with_keys(command.format(OTHER))
    option = "--anonymous" if command.startswith("gateway") else "--accept-plain"
    assert run(words) == 0
    assert run([*words, option]) == refusal(command)
    assert f"remove {option}" in capsys.readouterr().err
    assert run([*words, option, "--trusted-network"]) == 0


@pytest.mark.parametrize(
    ("options", "requires_users"),
    [
        (f"--http 127.0.0.1:7480 --redis {OTHER}:6379", True),
        (f"--http 127.0.0.1:7480 --metrics {OTHER}:7490", False),
        (f"--http {OTHER}:7480 --trusted-network", False),
        (f"--http {OTHER}:7480 --trusted-network --require-users", True),
    ],
)
def test_gateway_with_keys_serves_other_hosts_only_once_there_are_users(
    options: str, requires_users: bool, started: list[Any]
) -> None:
    assert run(with_keys(f"gateway {options}")) == 0
    assert [access.requires_users for access in started] == [requires_users]
