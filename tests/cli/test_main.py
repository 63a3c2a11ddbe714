"""Help, usage errors, exit codes and imports of the command line, without a cluster."""

import inspect
import io
import socket
import subprocess
import sys
from pathlib import Path

import msgspec
import pytest
from typer.main import get_command

import zkv
from tests.client.fake_server import FakeServer
from zkv import errors
from zkv.cli import main, options
from zkv.cli.cluster.plan import SavedPlan
from zkv.cli.main import EXIT_CODES, run

KEY_COMMANDS = ["put", "get", "delete", "incr", "mput", "mget", "scan", "import", "export"]
CLUSTER_COMMANDS = ["tables", "status", "nodes", "shards", "locate", "ring", "operators", "apply", "tune"]
PROCESS_COMMANDS = ["coordinator", "node", "bench", "sim", "sim-placement"]
COMMANDS = KEY_COMMANDS + CLUSTER_COMMANDS + PROCESS_COMMANDS
GROUPED = [
    *("table create", "table drop", "table split", "table show", "map watch", "bench ceiling"),
    *("nodes drain", "nodes undrain", "nodes remove", "nodes replace", "nodes set"),
    *("operators cancel", "operators move", "operators lead"),
    *("plan drain", "plan undrain", "plan remove", "plan replace"),
    *("explain shard", "explain node", "explain key"),
]


def help_of(command: str, capsys: pytest.CaptureFixture[str]) -> str:
    assert run([*command.split(), "--help"]) == 0
    return capsys.readouterr().out


@pytest.mark.parametrize("command", [*COMMANDS, *GROUPED])
def test_command_help_has_example(command: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert f"Example: zkv {command}" in help_of(command, capsys)


def test_help_explains_escapes_and_two_dashes(
    capsys: pytest.CaptureFixture[str],
) -> None:
    for command in ("mget", "scan", "import", "export"):
        assert "A newline in a row is escaped as DLE n" in " ".join(help_of(command, capsys).split())
    for command in ("mget", "scan"):
        assert "For values with several lines, use --json" in help_of(command, capsys)
    for command in ("put", "mput"):
        assert f"Example: zkv {command} -- balance -5" in help_of(command, capsys)


def test_version_option_prints_version(capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["--version"]) == 0
    assert capsys.readouterr().out == f"zkv {zkv.__version__}\n"


def test_help_lists_commands_and_exit_codes(capsys: pytest.CaptureFixture[str]) -> None:
    shown = help_of("", capsys)
    words = set(shown.split())
    assert [command for command in [*COMMANDS, "table", "map", "plan", "explain"] if command not in words] == []
    assert "3 no such key" in shown


def test_no_arguments_print_help(capsys: pytest.CaptureFixture[str]) -> None:
    assert run([]) == 0
    assert "Usage: zkv" in capsys.readouterr().out


@pytest.mark.parametrize("words", ["bench --plot a.png", "sim-placement --plot a.png"])
def test_missing_matplotlib_is_named_before_the_run(
    words: str, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(options, "find_spec", lambda _: None)
    assert run(words.split()) == 1
    line = "zkv: matplotlib, which draws the plots, is not installed; run `pip install matplotlib`\n"
    assert capsys.readouterr() == ("", line)


@pytest.mark.parametrize(
    ("words", "line"),
    [
        ("put", "Missing argument 'KEY'."),
        ("put key", "put takes either VALUE or --file"),
        ("frobnicate", "No such command 'frobnicate'."),
        ("statu", "No such command 'statu'; did you mean `zkv status`?"),
        ("-- put", "Missing argument 'KEY'."),
        ("get key --colour", "No such option: --colour"),
        ("tune --spread on", "No such option: --spread; leave it out"),
        ("put neg -5", "No such option: -5; put `--` before a key or value that begins with - (see"),
        ("get key --timeout never", "Invalid value for '--timeout'"),
        ("mput a 1 b", "the last key 'b' has no value"),
        ("get key --address nowhere", "an address is HOST:PORT, not 'nowhere'"),
        ("map watch --for 366d", "--for takes 0 to 31536000 seconds, not "),
        ("tune --grace nan", "Invalid value for '--grace': give a duration"),
        ("sim --calm inf", "Invalid value for '--calm': give a duration"),
        ("sim-placement --rest nan", "Invalid value for '--rest': "),
        ("bench --rate nan", "Invalid value for '--rate': "),
        ("sim-placement --plot day.txt", "Invalid value for '--plot': day.txt must end in .png, .svg or .pdf"),
        ("bench --plot no-such-folder/a.png", "Invalid value for '--plot': directory no-such-folder does not exist"),
        ("nodes drain n1 --within nan", "Invalid value for '--within': "),
        (f"tune --merge {2**64}", "the maximum size of a merged shard must be a number from 0 to 9223372036854775807"),
        ("get key --address \udcff:1", "an address is HOST:PORT, not '\\udcff:1'"),
        ("import no-such-file.tsv --address 127.0.0.1:1", "no-such-file.tsv: No such file or directory"),
        ("operators lead 3", "Missing option '--to'. (see `zkv operators lead --help`)"),
        ("import --documents a.b --table c --format csv", "--table and --documents exclude each other"),
    ],
)
def test_wrong_usage_prints_one_line_on_stderr(words: str, line: str, capsys: pytest.CaptureFixture[str]) -> None:
    code = run(words.split())
    shown = capsys.readouterr()
    assert (shown.out, shown.err.count("\n")) == ("", 1)
    assert shown.err.startswith(f"zkv: {line}")
    assert code == (1 if "no-such-file" in words else 2)


@pytest.mark.parametrize(
    ("words", "question", "effect"),
    [
        ("table drop events", "Drop table events and all its rows?", "--yes drops table events"),
        ("nodes remove n4", "Remove n4 permanently? Its data directory cannot be used again.", "--yes removes n4"),
        ("nodes replace n2 n5", "Move all replicas of n2 to n5?", "--yes moves all replicas of n2 to n5"),
        ("apply plan.json", "Apply plan.json: drain n4 (replica moves: 1)?", "--yes applies the plan: drain n4"),
    ],
)
@pytest.mark.slow
def test_destructive_command_needs_confirmation_or_yes(
    words: str,
    question: str,
    effect: str,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
    tmp_path: Path,
) -> None:
    """No process listens at the address, so a command that sends a request exits with 4."""
    monkeypatch.chdir(tmp_path)
    moves: list[dict[str, object]] = [{"shard": 1, "from": "n4", "to": "n1"}]
    (tmp_path / "plan.json").write_bytes(msgspec.json.encode(SavedPlan("drain", "n4", 7, 3, moves)))
    command = [*words.split(), "--address", "127.0.0.1:1", "--timeout", "0.2"]
    monkeypatch.setattr(sys, "stdin", io.StringIO("y\n"))
    assert run(command) == 2
    shown = capsys.readouterr()
    assert (shown.out, shown.err.count("\n")) == ("", 1)
    assert f"stdin is not a terminal; nothing was written; {effect}" in shown.err
    assert run([*command, "--yes"]) == 4
    for answer, code in (("y\n", 4), ("n\n", 1), ("", 1)):
        terminal = io.StringIO(answer)
        monkeypatch.setattr(terminal, "isatty", lambda: True)
        monkeypatch.setattr(sys, "stdin", terminal)
        capsys.readouterr()
        assert (answer, run(command)) == (answer, code)
        assert question in capsys.readouterr().out


@pytest.mark.slow
def test_unreachable_address_exits_with_4(capsys: pytest.CaptureFixture[str]) -> None:
    with socket.socket() as silent:
        silent.bind(("127.0.0.1", 0))  # without `listen`, connections to this port are refused
        address = f"127.0.0.1:{silent.getsockname()[1]}"
        options = ["--address", address, "--timeout", "0.2"]
        assert run(["get", "key", *options]) == 4
        shown = capsys.readouterr().err
        assert shown.startswith("zkv: no success within 0.2")
        assert f"no answer from {address}; check the address, or start the cluster" in shown
        assert run(["put", "key", "value", *options]) == 4
        assert f"no answer from {address}; nothing was written; check the address" in capsys.readouterr().err
        assert run(["mget", "key", "other", *options]) == 4
        assert ".results" not in capsys.readouterr().err


def test_every_error_class_has_exit_code() -> None:
    known = {kind for _, kind in inspect.getmembers(errors, inspect.isclass) if issubclass(kind, errors.ZkvError)}
    assert set(EXIT_CODES) == known


def test_invalid_settings_are_reported_before_start(capsys: pytest.CaptureFixture[str]) -> None:
    words = ["node", "--id", "n/1", "--data", "/tmp", "--listen", "1.2.3.4", "--join", ",", "--weight", "0"]
    assert run(words) == 2
    shown = capsys.readouterr().err
    assert shown.count("\n") == 1
    for part in ("--id 'n/1'", "--listen '1.2.3.4' is not HOST:PORT", "--join names no coordinator", "--weight 0.0"):
        assert part in shown


def modules_after(code: str) -> set[str]:
    """Return the modules that are loaded after the code ran in a new process."""
    shown = f"import sys; {code}; print(*sorted(sys.modules))"
    finished = subprocess.run([sys.executable, "-c", shown], capture_output=True, text=True, check=True)
    return set(finished.stdout.split())


def test_version_imports_no_library() -> None:
    loaded = modules_after("from zkv.__main__ import main; sys.argv[1:] = ['--version']; main()")
    own = {name for name in loaded if name.startswith("zkv.")}
    assert own == {"zkv.__main__", "zkv.cli", "zkv.cli.spellings", "zkv.cli.version", "zkv.errors"}
    assert zkv.__version__ in loaded  # it is a word of the output
    assert loaded & {"typer", "rich", "msgspec", "zmq"} == set()


@pytest.mark.slow
def test_help_and_unknown_command_import_no_command_and_no_server() -> None:
    loaded = modules_after("from zkv.cli.main import run; run(['--help']); run([]); run(['statu'])")
    assert loaded & {f"zkv.cli.{command.module}" for command in main.COMMANDS.values()} == set()
    assert loaded & {"zkv.server", "zkv.storage", "zkv.gateway", "zkv.documents", "zkv.client", "zkv.net"} == set()
    assert loaded & {"zkv.core.node", "zkv.core.raft", "rocksdict", "bson", "zmq"} == set()


def test_summary_of_each_command_is_the_start_of_its_help() -> None:
    commands = get_command(main.app_for("")).commands
    starts = {name: " ".join(command.help.partition("\n\n")[0].split()) for name, command in commands.items()}
    assert {name: command.summary for name, command in main.COMMANDS.items()} == starts


@pytest.mark.slow
def test_get_imports_no_engine_and_no_other_command() -> None:
    """The imports of `zkv get` determine its latency."""
    command = ["get", "key", "--address", "127.0.0.1:1", "--timeout", "0.1"]
    loaded = modules_after(f"from zkv.cli import main; main.run({command})")
    assert main.__name__ in loaded
    assert "zkv.cli.data.rows" in loaded
    assert loaded & {"rocksdict", "sqlite3", "rich", "asyncio"} == set()
    assert loaded & {"pytest", "hypothesis", "numpy"} == set()
    assert loaded & {"zkv.client.tables", "zkv.client.queues", "zkv.client.memoize", "zkv.client.locks"} == set()
    assert loaded & {"zkv.core.apps", "zkv.documents", "bson"} == set()
    assert loaded & {"zkv.lab.sim", "zkv.lab.bench", "zkv.lab.chaos", "zkv.lab.tour", "zkv.server.node"} == set()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("line", "own_max", "all_max"),
    [("get k", 280, 315), ("put k v", 280, 315), ("ge<Tab>", 25, 40), ("nodes drain <Tab>", 280, 315)],
)
def test_short_command_imports_few_modules(line: str, own_max: int, all_max: int, monkeypatch) -> None:
    """Each module costs a short command time. `python -m tools.command_start` measures whether a rise is bearable."""
    if line.endswith("<Tab>"):
        monkeypatch.setenv("_ZKV_COMPLETE", "complete_bash")
        monkeypatch.setenv("COMP_WORDS", f"zkv {line.removesuffix('<Tab>')}")
        monkeypatch.setenv("COMP_CWORD", str(line.count(" ") + 1))
    show = "import atexit; atexit.register(lambda: print(*sys.modules))"
    with FakeServer() as server:
        monkeypatch.setenv("ZKV_ADDRESS", server.coordinator)
        with zkv.connect(server.coordinator) as client:
            client.put("k", "v")
        loaded = modules_after(f"{show}; from zkv.__main__ import main; sys.argv[1:] = {line.split()}; main()")
    assert loaded & {"pydantic", "rich", "asyncio"} == set(), "a later typer needs a new `CHECKED_TYPER`"
    assert len([name for name in loaded if name.startswith("zkv.")]) <= own_max
    assert len(loaded - modules_after("import typer, zmq, msgspec")) <= all_max


@pytest.mark.slow
def test_file_that_a_users_module_leaves_open_is_flushed(tmp_path) -> None:
    (tmp_path / "noted.py").write_text('log = open("log", "w")\nlog.write("kept")\ndef change(): ...\n')
    subprocess.run([sys.executable, "-m", "zkv", "migrate", "noted"], cwd=tmp_path, capture_output=True, check=False)
    assert (tmp_path / "log").read_text() == "kept"


@pytest.mark.slow
def test_node_imports_no_client_and_no_benchmark() -> None:
    loaded = modules_after("from zkv.cli import main; main.app_for('node'); import zkv.server.run")
    assert "zkv.server.node" in loaded
    assert loaded & {"asyncio", "zkv.client", "zkv.lab.sim", "zkv.lab.bench", "zkv.lab.chaos", "zkv.testing"} == set()


@pytest.mark.slow
def test_up_and_gateway_import_no_test_tools() -> None:
    loaded = modules_after("from zkv.cli import main; main.app_for('up'); main.app_for('gateway')")
    assert "zkv.local.cluster" in loaded
    assert "zkv.testing" not in loaded


INTERRUPTED_EARLY = """
import os, signal, sys

class InterruptAtImport:
    def find_spec(self, name, path=None, target=None):
        if name == "typer":
            os.kill(os.getpid(), signal.SIGINT)

signal.signal(signal.SIGINT, signal.default_int_handler)
sys.meta_path.insert(0, InterruptAtImport())
from zkv.__main__ import main
main()
"""


def test_ctrl_c_during_import_exits_without_traceback() -> None:
    ended = subprocess.run([sys.executable, "-c", INTERRUPTED_EARLY], capture_output=True, text=True, check=False)
    assert (ended.returncode, ended.stdout, ended.stderr) == (130, "", "")


IN_FINALIZER = """
import signal, sys, time, types

class Freed:
    def __del__(self):
        exec(sys.argv[1])

def run(arguments):
    try:
        Freed()
        time.sleep(float(arguments[1]))
        print("went on")
    finally:
        print("cleaned up")

for number in (signal.SIGINT, signal.SIGTERM):
    signal.signal(number, signal.default_int_handler)
sys.modules["zkv.cli.main"] = types.SimpleNamespace(run=run)
from zkv.__main__ import main
main()
"""


def with_finalizer(code, work_s=0):
    command = [sys.executable, "-c", IN_FINALIZER, code, str(work_s)]
    ended = subprocess.run(command, capture_output=True, text=True, check=False, timeout=60)
    return ended.returncode, ended.stdout, ended.stderr


@pytest.mark.parametrize("name", ["SIGINT", "SIGTERM"])
def test_signal_during_a_finalizer_ends_the_command(name):
    assert with_finalizer(f"signal.raise_signal(signal.{name})", work_s=600) == (130, "cleaned up\n", "")


WITH_LATE_HOOK = """
def set_timer(which, delay_s, interval_s=0, set_timer=signal.setitimer):
    signal.setitimer = set_timer
    set_timer(which, delay_s, interval_s)
    signal.pause()  # the process stalls until the timer has run out

signal.setitimer = set_timer
signal.raise_signal(signal.SIGTERM)
"""


def test_signal_during_a_finalizer_ends_a_process_that_stalls_at_that_moment():
    assert with_finalizer(WITH_LATE_HOOK, work_s=20) == (130, "cleaned up\n", "")


RESTORE_WITH_FINALIZER = """
import contextlib, signal, time
from unittest.mock import MagicMock
from zkv.__main__ import main
from zkv.cli import main as cli
from zkv.cli.backups import restore

class Freed:
    def __del__(self):
        signal.raise_signal(signal.SIGTERM)

def write(archive, is_interrupted, report):
    try:
        Freed()
        while not is_interrupted():
            time.sleep(0.001)
    finally:
        print("seconds until a further interrupt:", signal.getitimer(signal.ITIMER_REAL)[0])

def run(arguments):
    job = MagicMock(write=write, begun=contextlib.nullcontext, unfinished="repeat it")
    with contextlib.suppress(restore.typer.Exit):
        job.row_writer = lambda driver, is_interrupted: is_interrupted
        restore._write(job, job, job, "", 1, restore.InterruptFlag())

restore.CallbackClient, restore.progress = MagicMock(), MagicMock()
cli.run = run
main()
"""


def test_signal_during_a_finalizer_does_not_interrupt_the_cleanup_of_a_restore():
    command = [sys.executable, "-c", RESTORE_WITH_FINALIZER]
    ended = subprocess.run(command, capture_output=True, text=True, check=True, timeout=60)
    assert (ended.stdout, ended.stderr) == ("seconds until a further interrupt: 0.0\n", "zkv: interrupted; repeat it\n")


def test_other_error_of_a_finalizer_is_only_reported():
    status, output, errors = with_finalizer("1 / 0")
    assert (status, output) == (0, "went on\ncleaned up\n")
    assert "ZeroDivisionError" in errors


def test_every_exported_name_exists() -> None:
    assert set(zkv.__all__) <= set(dir(zkv))
    for name in zkv.__all__:
        assert getattr(zkv, name) is not None
    with pytest.raises(AttributeError, match="no attribute 'nothing'"):
        _ = zkv.nothing
