"""What people guess, what a Tab offers, and how a command ends at a closed pipe or port."""

import os
import pty
import re
import shlex
import socket
import subprocess
import sys
from collections.abc import Iterator
from typing import Any

import pytest
import typer
from typer.main import get_command

import zkv
from tests.client.fake_server import FakeServer
from zkv.cli import plain_values, progress_lines
from zkv.cli.file_progress import progress
from zkv.cli.main import app_for, run
from zkv.cli.plain_values import pass_plain_values
from zkv.cli.processes import up_nodes
from zkv.cli.spellings import respelled
from zkv.local.orders import Done


@pytest.fixture(scope="module")
def server() -> Iterator[FakeServer]:
    with FakeServer() as running:
        with zkv.connect(running.coordinator) as client:
            client.mput({"a\tb": "1", "k": "hello"})
        yield running


@pytest.mark.parametrize(
    ("guess", "usual"),
    [
        ("-h", "--help"),
        ("help", "--help"),
        ("help get", "get --help"),
        ("help scan --prefix", "scan --help"),
        ("--address SERVER help delete -- k", "delete --help"),
        ("get -h", "get --help"),
        ("nodes drain -h", "nodes drain --help"),
        ("table help", "table --help"),
        ("version", "--version"),
        ("--address SERVER get k", "get k --address SERVER"),
        ("--json -t default --address=SERVER mget k", "mget k --json --address SERVER"),
    ],
)
def test_guess_is_accepted(guess: str, usual: str, server: FakeServer, capfd) -> None:
    def outcome(line: str) -> tuple[int, Any]:
        return run(line.replace("SERVER", server.coordinator).split()), capfd.readouterr()

    expected = outcome(usual)
    assert (outcome(guess), expected[0]) == (expected, 0)


def test_list_is_the_command_itself() -> None:
    assert respelled(["nodes", "list", "--json"]).words == ["nodes", "--json"]
    assert respelled(["table", "ls"]).words == ["tables"]
    assert respelled(["get", "list"]).words == ["get", "list"]
    assert respelled(["--table", "get", "worker", "app"]).name == "worker"


@pytest.mark.parametrize(
    ("guess", "hint"),
    [
        ("set a 1", "use `zkv put KEY VALUE`"),
        ("ping", "use `zkv health`"),
        ("GET a", "lower case: `zkv get`"),
        ("hset a b 1", "connect `redis-cli` to a gateway"),
        ("keys *", "use `zkv scan --keys-only --prefix TEXT`"),
        ("--address db:7400", "Missing command"),
        ("-h localhost get k", "`--address HOST:PORT`"),
        ("put k -h", "put `--` before a key or value"),  # the help would be a success without a write
        ("export --keys-only", "--keys-only; use `scan --keys-only`"),
        ("put k", "`--file -` stores all bytes of stdin"),  # an unset variable must not store an empty value
    ],
)
def test_guess_gets_the_right_spelling(guess: str, hint: str, capsys) -> None:
    assert run(guess.split()) == 2
    assert hint in capsys.readouterr().err


@pytest.mark.parametrize(
    ("options", "line"), [("", "a\x10tb"), ("--json", '{"key": "a\\tb"}'), ("--versions", "a\x10tb\tVERSION")]
)
def test_scan_prints_only_keys(options: str, line: str, server: FakeServer, capfd) -> None:
    with zkv.connect(server.coordinator) as client:
        version = client.get_entry("a\tb").version
    assert run(["scan", "--keys-only", "--prefix", "a", "--address", server.coordinator, *options.split()]) == 0
    assert capfd.readouterr().out == line.replace("VERSION", str(version)) + "\n"


def test_help_begins_with_the_first_steps(capsys) -> None:
    assert run(["--help"]) == 0
    rows = capsys.readouterr().out.partition("First steps")[2].splitlines()[1:]
    assert [row[2:].split()[0] for row in rows if row[2:3].isalpha()][:3] == ["up", "put", "get"]


@pytest.mark.parametrize(
    ("line", "offered"),
    [
        ("zkv ge", ["get"]),
        ("zkv put k --if-a", ["--if-absent"]),
        ("zkv get k --address SERVER -t d", ["default"]),
        ("zkv table drop --address SERVER d", ["default"]),
        ("zkv table create --address SERVER d", []),
        ("zkv nodes --address SERVER drain ", "NODES"),
        ("zkv chaos --faults kill-lea", ["kill-leader"]),
        ("zkv get k --address zkv://ann@SERVER -t d", []),  # it asks for no password
        ("zkv --address SERVER nodes drain ", "NODES"),
        ("zkv --version ge", ["get"]),
        ("zkv get user:1 --address=SERVER --table=d", ["default"]),
        ("zkv get user: --address SERVER --table d", ["default"]),
    ],
)
def test_tab(line: str, offered: list[str] | str, server: FakeServer, monkeypatch, capsys) -> None:
    if offered == "NODES":
        with zkv.connect(server.coordinator) as client:
            offered = sorted(node.node for node in client.shard_map().nodes)
    monkeypatch.setenv("_ZKV_COMPLETE", "complete_bash")
    words = re.findall(r"[=:@]+|[^=:@ ]+|(?<= )$", line.replace("SERVER", server.coordinator))  # as bash splits them
    monkeypatch.setenv("COMP_WORDS", "\n".join(words))
    monkeypatch.setenv("COMP_CWORD", str(len(words) - 1))
    with pytest.raises(SystemExit):
        run([])
    out, err = capsys.readouterr()
    assert (out.split(), err) == (offered, "")


def parameters_of(command: Any) -> Iterator[tuple[Any, Any]]:
    yield from ((command, one) for one in command.params)
    for inner in getattr(command, "commands", {}).values():
        yield from parameters_of(inner)


def test_later_typer_keeps_its_own_methods(monkeypatch) -> None:
    monkeypatch.setattr(typer, "__version__", "0.370.0")
    command = get_command(app_for("get"))
    pass_plain_values(command)
    assert [one.name for _, one in parameters_of(command) if "process_value" in vars(one)] == []


@pytest.mark.slow
def test_plain_values_give_what_typer_gives(monkeypatch) -> None:
    monkeypatch.setattr(plain_values, "CHECKED_TYPER", "")

    def outcomes(root: Any) -> list[object]:
        found: list[object] = []
        for command, one in parameters_of(root):
            one.callback, context = None, command.context_class(command)
            for given in (None, one.default, "", "7", "-1", "90s", "k\udcff"):
                is_several = given is not one.default and given is not None and (one.multiple or one.nargs == -1)
                try:
                    found.append((one.name, repr(one.process_value(context, (given,) if is_several else given))))
                except Exception as error:
                    found.append((one.name, repr(error)))
        return found

    quick = get_command(app_for(""))
    pass_plain_values(quick)
    assert outcomes(quick) == outcomes(get_command(app_for("")))


@pytest.mark.slow
@pytest.mark.parametrize(("words", "status"), [("scan", 0), ("mget k", 141)])
def test_closed_pipe_is_quiet_and_a_success_only_for_a_listing(words: str, status: int, server: FakeServer) -> None:
    reader, writer = os.pipe()
    os.close(reader)
    command = [sys.executable, "-m", "zkv", *words.split(), "--address", server.coordinator]
    with open(writer, "wb") as output:
        ended = subprocess.run(command, stdout=output, stderr=subprocess.PIPE, check=False)
    assert (ended.returncode, ended.stderr) == (status, b"")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("script", "waits"),
    [
        ("set -m; GET; exit", False),  # job control, as in an interactive shell
        ("set -m; GET --timeout 0.2; exit", True),
        ("set -m; sleep 60 & GET; kill $!", True),
        ("GET; exit", True),
    ],
)
def test_only_a_typed_command_does_not_wait_at_a_closed_port(script: str, waits: bool, tmp_path) -> None:
    program = "from zkv.cli import options; options.TIMEOUT_S = 0.2; from zkv.__main__ import main; main()"
    own, other = pty.openpty()
    with socket.socket() as closed, open(own, "rb", buffering=0) as terminal, open(other, "wb"):
        closed.bind(("127.0.0.1", 0))
        get = shlex.join([sys.executable, "-c", program, "get", "k", f"--address=127.0.0.1:{closed.getsockname()[1]}"])
        words = ["bash", "-c", script.replace("GET", get)]
        subprocess.run(words, preexec_fn=lambda: os.login_tty(other), timeout=60, check=False)
        assert terminal.readline().startswith(b"zkv: no success within" if waits else b"zkv: nothing listens at")


def test_long_work_shows_its_progress_in_a_pipe(monkeypatch, capsys) -> None:
    clock = iter([0, 1, 6, 7, 12])
    monkeypatch.setattr(progress_lines, "time", type("Time", (), {"monotonic": clock.__next__}))
    with progress("rows saved", None, None) as report:
        for rows in (500, 1_000, 1_500, 2_000):
            report(rows)
    assert capsys.readouterr() == ("", "1,000 rows saved\n2,000 rows saved\n")


def test_slow_start_of_a_node_speaks_of_no_write(monkeypatch, capsys) -> None:
    monkeypatch.setattr(up_nodes, "give_order", lambda data, order: Done(order.node, [], 0))
    monkeypatch.setattr(up_nodes, "_STATE_S", 0)
    assert run(["up", "start", "node3"]) == 4
    line = (
        "zkv: node3 was started, but the coordinator has not marked it up within 0 s; see `zkv nodes` and data/up.log\n"
    )
    assert capsys.readouterr().err == line
