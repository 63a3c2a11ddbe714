"""`zkv shell`: its history and completion, and the whole command with piped input and on a pseudo-terminal."""

import io
import os
import pty
import select
import signal
import stat
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import pytest
from prompt_toolkit.completion import CompleteEvent
from prompt_toolkit.document import Document

import zkv
from tests.client.fake_server import FakeServer
from zkv.cli import completion
from zkv.cli.main import SHELL_COMMANDS, run
from zkv.cli.shell.shell import FIXED_OPTIONS, OWN_COMMANDS
from zkv.cli.shell.shell_prompt import History, Words
from zkv.cli.spellings import EQUIVALENTS
from zkv.testing import Cluster


@pytest.mark.parametrize(
    ("line", "words"),
    [
        ("ex", ["exit", "explain", "export"]),
        ("cha", []),
        ("help sc", ["scan"]),
        ("table dr", ["drop"]),
        ("put k --if", ["--if-absent", "--if-version"]),
        ("get k --a", []),
        ("get k -t ", ["default", "orders"]),
        ("scan --json --table o", ["orders"]),
        ("table drop o", ["orders"]),
        ("table create o", []),
        ("nodes replace node2 n", ["node1"]),
        ("put 'a --if", []),
        ("put -- --if", []),
    ],
)
def test_completion(line: str, words: list[str], monkeypatch) -> None:
    tables = [SimpleNamespace(name=name) for name in ("orders", "default")]
    shard_map = SimpleNamespace(tables=tables, nodes=[SimpleNamespace(node="node1")])
    monkeypatch.setattr(completion, "_shard_map", lambda context: shard_map)
    completer = Words(OWN_COMMANDS, FIXED_OPTIONS)
    assert [one.text for one in completer.get_completions(Document(line), CompleteEvent())] == words


def test_the_history_is_private_and_has_no_passwords(tmp_path: Path) -> None:
    path = tmp_path / "history"
    path.touch(0o644)
    kept = ["get user:42", "import redis://10.0.0.1:6379/0", "put ann@example.org 1"]
    secret = [
        "import redis://:pw@host",
        "import 'mongodb://ann:p w@host'",
        "import redis://ann:pw",
        "import x?password=pw",
    ]
    for line in [*secret, " put hidden 1", "", *kept]:
        History(path).add(line)
    assert (History(path).lines(), stat.S_IMODE(path.stat().st_mode)) == (kept, 0o600)


@pytest.mark.parametrize(
    ("line", "hint"),
    [
        ("set a 1", "; use `put KEY VALUE`"),
        ("GET a", "; commands are in lower case: `get`"),
        ("KEYS *", "; use `scan --keys-only --prefix TEXT`"),
        ("use orders", "; use `--table NAME` in each command"),
        ("help del", "; use `delete KEY`"),
        ("HSET a b 1", "; for the commands of Redis, connect `redis-cli` to a gateway"),
        ("statsu", "; did you mean `status`?"),
        ("hunter2", ""),  # the word can be a password
    ],
)
def test_unknown_word_gets_a_hint(line: str, hint: str, monkeypatch, capsys) -> None:
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(line.encode())))
    with FakeServer() as server:
        assert run(["shell", "--address", server.coordinator]) == 2
    assert capsys.readouterr() == ("", f"zkv: the shell has no such command{hint} (see `help`)\n")


def test_hints_name_commands_of_the_shell() -> None:
    assert {line.split()[0] for line in EQUIVALENTS.values()} <= set(SHELL_COMMANDS)


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=1) as running:
        yield running


@pytest.mark.cluster
@pytest.mark.release
@pytest.mark.parametrize(
    ("last", "code", "message"),
    [
        ("exit", 0, ""),
        ("get missing", 3, "missing"),
        ("put k --file -", 2, "stdin has the commands"),
        ("get k --address=127.0.0.1:1", 2, "one connection"),
        ("put 'k", 2, "no closing quotation"),
        ("node", 2, "no such command"),
    ],
)
def test_piped_lines_run_on_one_connection_until_one_fails(cluster, last, code, message, monkeypatch, capsys) -> None:
    lines = f"# a comment\n\nmput 'a b' 1 c '$x #2'\nzkv get 'a b' --timeout 9\nget c\n{last}\nget c\n"
    connections, connect = [], zkv.connect
    monkeypatch.setattr(zkv, "connect", lambda *words, **more: connections.append(words) or connect(*words, **more))
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(lines.encode())))
    assert run(["shell", "--address", cluster.address]) == code
    out, err = capsys.readouterr()
    assert (out.splitlines()[-2:], message in err, len(connections)) == (["1", "$x #2"], True, 1)


def log_in(terminal: int) -> None:
    os.login_tty(terminal)
    signal.signal(signal.SIGINT, signal.SIG_DFL)  # tests that run as a background job inherit that it is ignored


class Terminal:
    """A shell whose controlling terminal is a pseudo-terminal."""

    def __init__(self, *options: str) -> None:
        self._own, other = pty.openpty()
        words = [sys.executable, "-m", "zkv", "shell", *options]
        environment = os.environ | {"TERM": "xterm", "PROMPT_TOOLKIT_NO_CPR": "1"}
        self.process = subprocess.Popen(words, env=environment, preexec_fn=lambda: log_in(other))
        os.close(other)
        self._unread = b""

    def expect(self, text: bytes) -> bytes:
        """Returns the output before the text."""
        while text not in self._unread:
            assert select.select([self._own], [], [], 60)[0], self._unread
            self._unread += os.read(self._own, 4_096)
        before, _, self._unread = self._unread.partition(text)
        return before

    def type(self, keys: str, shown: bytes = b"") -> None:
        os.write(self._own, keys.encode())
        if shown:
            self.expect(shown)

    def enter(self, keys: str, shown: bytes) -> None:
        """End the line, and wait for its output and the next prompt."""
        self.type(keys + "\r", b"\x1b[?2004l")  # the prompt has left the terminal to the command
        self.expect(shown)
        self.expect(b"zkv>")

    def __enter__(self) -> "Terminal":
        return self

    def __exit__(self, *_: object) -> None:
        self.process.kill()
        self.process.wait()
        os.close(self._own)


@pytest.mark.cluster
@pytest.mark.release
def test_a_terminal_completes_recalls_and_interrupts(cluster: Cluster, tmp_path: Path) -> None:
    options = ("--address", cluster.address, "--history", str(tmp_path / "history"))
    with cluster.client() as client:
        client.create_table("orders")
        client.put("k", "red\x1b[31m", table="orders")
    with Terminal(*options) as terminal:
        terminal.expect(b"zkv>")
        terminal.type("user add ann\r", b"password of ann: ")
        terminal.type("hunter2-hunter2\r", b"confirmation: ")
        terminal.type("\x03", b"zkv>")
        terminal.enter("hunter2-hunter2", b"no such command")
        terminal.type("get k --tab\t", b"le")
        terminal.type(" o\t", b"ders")
        terminal.enter("", rb"red\x1b[31m")
        terminal.type("\x04")
        assert terminal.process.wait(60) == 0
    assert (tmp_path / "history").read_text().splitlines() == ["user add ann", "get k --table orders"]
    with Terminal(*options) as terminal:
        terminal.expect(b"zkv>")
        terminal.type("\x1b[A", b"orders")
        terminal.enter("", b"red")
        terminal.type("map watch\r", b"version")
        terminal.type("\x03", b"zkv>")
        terminal.enter("get k -t orders", b"red")
        terminal.type("exit\r")
        assert terminal.process.wait(60) == 0
