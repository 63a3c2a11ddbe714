"""`zkv up`, the command of bin/up, with real processes."""

import os
import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from urllib.request import urlopen

import pytest

import zkv
from tests.cluster.waits import wait_until
from tests.processes import is_running
from zkv.cli.main import run
from zkv.cli.processes import up as up_module
from zkv.exit_codes import Exit
from zkv.local import gateway as local_gateway
from zkv.local.cluster import LocalCluster
from zkv.local.orders import Action, Done, Order, give_order
from zkv.testing.ports import ClaimedPorts

pytestmark = pytest.mark.cluster

ROOT = Path(__file__).parents[2]
WITHIN_S = 90.0
OFFSETS = (1, 10, 20, 30, 40, 80)  # of the other ports of `zkv up`, from the base port
NAMES = ("coordinator", "node1", "node2", "node3")


def run_up(data: Path, port: int, *options: str) -> subprocess.Popen[str]:
    words = [sys.executable, "-m", "zkv", "up", "--data", str(data), "--port", str(port)]
    words += options or ["--no-gateway"]
    return subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)


class Up:
    """A running `zkv up` and its output."""

    def __init__(self, data: Path, port: int, *options: str) -> None:
        self.data, self.port = data, port
        self.process = run_up(data, port, *options)
        self.lines: list[str] = []
        assert self.process.stdout is not None
        self._reader = threading.Thread(target=self.lines.extend, args=(iter(self.process.stdout.readline, ""),))
        self._reader.start()

    def pid(self, name: str) -> int:
        return int((self.data / name / "pid").read_text())

    def wait_for(self, condition: Callable[[], bool], what: str) -> None:
        end = time.monotonic() + WITHIN_S
        while not condition():
            assert self.process.poll() is None, f"the process exited:\n{''.join(self.lines)}"
            assert time.monotonic() < end, f"timeout: {what}:\n{''.join(self.lines)}"
            time.sleep(0.02)

    def wait_until_serving(self) -> None:
        self.wait_for(lambda: any("Press Ctrl-C" in line for line in self.lines), "the cluster serves")

    def stop(self, number: signal.Signals) -> int:
        self.process.send_signal(number)
        status = self.process.wait(WITHIN_S)
        self.close()
        return status

    def close(self) -> None:
        if self.process.poll() is None:
            self.process.terminate()  # its child processes end with it
            self.process.wait(WITHIN_S)
        self._reader.join()
        assert self.process.stdout is not None
        self.process.stdout.close()


@pytest.fixture
def base_port() -> Iterator[int]:
    """A base port. All ports of `zkv up` from there are reserved."""
    with ClaimedPorts(1, beside=OFFSETS) as claimed:
        yield claimed.ports[0]


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Callable[..., Up]]:
    started: list[Up] = []

    def start_up(port: int, *options: str) -> Up:
        started.append(Up(tmp_path / "data", port, *options))
        return started[-1]

    yield start_up
    for up in started:
        up.close()


@pytest.mark.release
def test_installed_command_runs_up_put_and_worker(
    start: Callable[..., Up], base_port: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def output(*words: str) -> str:
        return subprocess.check_output([Path(sys.executable).with_name("zkv"), *words, "--address", address], text=True)

    monkeypatch.chdir(tmp_path)  # so that the processes import the installed package, and not the source tree
    address = f"127.0.0.1:{base_port}"
    start(base_port).wait_until_serving()
    output("put", "city", "Madrid", "--timeout", "60")
    assert output("get", "city", "--timeout", "60").strip() == "Madrid"
    Path("jobs.py").write_text("def send(value: str) -> None:\n    print('sent', value)\n")
    with zkv.connect(address, timeout_s=60) as client:
        client.queue("mail").put("news")
    assert "sent news" in output("worker", "jobs:send", "--queue", "mail", "--burst")


def test_up_serves_starts_killed_node_and_keeps_data(start: Callable[..., Up], base_port: int) -> None:
    up = start(base_port, "--gateway")
    up.wait_until_serving()
    text = "".join(up.lines)
    assert "Wrote 'greeting' (version 1) through node1; read 'hello from zkv' through node2." in text
    assert f"zkv status --address 127.0.0.1:{base_port}" in text
    assert [line for line in up.lines if line.strip()][1:4] == [
        "The cluster serves:\n",
        f"  Python client and zkv  127.0.0.1:{base_port}\n",
        f"  Console and HTTP       http://127.0.0.1:{base_port + 80}/\n",
    ]
    url = f"http://127.0.0.1:{base_port + 80}/v1/tables/default/keys/greeting"
    assert f"  curl {url}\n" in up.lines
    with urlopen(url) as response:
        assert response.read() == b"hello from zkv"
    with zkv.connect(f"127.0.0.1:{base_port}") as client:
        client.put("kept", "yes")
        client.put("greeting", "mine")
        pids = {name: up.pid(name) for name in NAMES}
        os.kill(pids["node1"], signal.SIGKILL)
        client.put("kept", "still")
        up.wait_for(lambda: any("SIGKILL; it stays down" in line for line in up.lines), "node1 stays down")
        assert run(["up", "start", "node1", "--data", str(up.data)]) == 0
        up.wait_for(lambda: up.pid("node1") != pids["node1"], "node1 restarts")
        assert {name: up.pid(name) for name in NAMES} == pids | {"node1": up.pid("node1")}
    pids = {name: up.pid(name) for name in NAMES}
    assert up.stop(signal.SIGINT) == 0
    assert [name for name, pid in pids.items() if is_running(pid)] == []
    assert "Traceback" not in "".join(up.lines)
    log = (up.data / "up.log").read_text()
    assert ("joined at" in log, "SIGKILL; it stays down" in log, "cannot report the stop" in log) == (True, True, False)
    assert " INFO " not in "".join(up.lines)
    second_run = start(base_port)
    second_run.wait_until_serving()
    assert "Found 'greeting' (version 2) through node1; read 'mine' through node2." in "".join(second_run.lines)
    with zkv.connect(f"127.0.0.1:{base_port}") as client:
        assert client.get("kept") == b"still"
    assert second_run.stop(signal.SIGTERM) == 0


def test_a_node_is_started_although_its_killed_process_ends_late(
    start: Callable[..., Up], base_port: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    up = start(base_port)
    up.wait_until_serving()
    killed = up.pid("node1")
    restarter = int(subprocess.check_output(["ps", "-o", "ppid=", "-p", str(killed)]))
    os.kill(restarter, signal.SIGSTOP)
    os.kill(killed, signal.SIGKILL)

    def order_and_resume(data: Path, order: Order) -> Done:
        monkeypatch.undo()
        try:
            return give_order(data, order)
        finally:
            os.kill(restarter, signal.SIGCONT)

    monkeypatch.setattr("zkv.cli.processes.up_nodes.give_order", order_and_resume)
    assert run(["up", "start", "node1", "--data", str(up.data)]) == 0
    up.wait_for(lambda: up.pid("node1") != killed, "node1 restarts")


@pytest.mark.release
def test_nodes_are_added_stopped_killed_and_started(
    start: Callable[..., Up], base_port: int, capsys: pytest.CaptureFixture[str]
) -> None:
    up = start(base_port, "--secure", "--no-gateway")
    up.wait_until_serving()

    def order(*words: str) -> tuple[int, str]:
        return run(["up", *words, "--data", str(up.data)]), "".join(capsys.readouterr())

    assert order("add") == (0, "node4 is up\n")
    for action, name, is_clean in (("kill", "node4", False), ("stop", "node2", True)):
        pid = up.pid(name)
        assert [order(action, name), order(action, name)] == [(0, f"{name} is down\n")] * 2
        assert (is_running(pid), (up.data / name / "pid").exists()) == (False, not is_clean)
    assert order("start", "node2") == (0, "node2 is up\n")
    pid = up.pid("node2")
    assert (order("start", "node2"), up.pid("node2")) == ((0, "node2 is up\n"), pid)
    os.kill(pid, signal.SIGALRM)  # ends the node as a crash does
    up.wait_for(lambda: any("killed by SIGALRM; restarting" in line for line in up.lines), "node2 restarts")
    assert order("kill", "coordinator")[1].startswith("zkv: `zkv up` has no node 'coordinator'")
    killed = up.pid("node4")
    assert not is_running(killed)
    assert up.stop(signal.SIGTERM) == 0
    start(base_port).wait_for(lambda: up.pid("node4") != killed, "the next run starts the added node")


def test_the_next_run_does_not_start_a_removed_node(start: Callable[..., Up], base_port: int) -> None:
    up = start(base_port, "--no-gateway")
    up.wait_until_serving()
    assert run(["up", "add", "--data", str(up.data)]) == 0
    for words in (["drain", "node4"], ["remove", "node4", "--yes"]):
        assert run(["nodes", *words, "--address", f"127.0.0.1:{base_port}"]) == 0
    assert run(["up", "stop", "node4", "--data", str(up.data)]) == 0
    assert up.stop(signal.SIGTERM) == 0
    start(base_port, "--no-gateway").wait_until_serving()
    assert run(["up", "start", "node4", "--data", str(up.data)]) == 1


@pytest.mark.parametrize(
    ("words", "status", "line"),
    [
        ("kill node1", 1, "no `zkv up` runs in "),
        ("kill", 2, "need one, such as node3"),
        ("add node4", 2, "`add` takes no NODE"),
        ("add --secure", 2, "takes only --data and --ha"),
        ("pause node1", 2, "'pause' is not one of"),
    ],
)
def test_impossible_order_is_one_line(
    words: str, status: int, line: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "up.lock").touch()
    assert run(["up", *words.split(), "--data", str(tmp_path)]) == status
    assert line in capsys.readouterr().err
    assert [path.name for path in tmp_path.iterdir()] == ["up.lock"]


def test_gateway_uses_free_ports_only(monkeypatch: pytest.MonkeyPatch) -> None:
    free = {7480, 5002, 27018}
    monkeypatch.setattr(local_gateway, "is_free", lambda port, host: port in free)
    command = local_gateway.LocalGateway(LocalCluster(7400)).commands()["gateway"]
    assert command[command.index("--address") :] == [
        "--address", "127.0.0.1:7400", "--http", "127.0.0.1:7480",
        "--redis", "127.0.0.1:6379",  # it is in use, and the gateway says so
        "--mongo", "localhost:27018", "--mongos", "localhost:27020", "--course", "127.0.0.1:5002",
    ]  # fmt: skip
    free.clear()
    assert local_gateway.LocalGateway(LocalCluster(7400)).commands() == {}


def test_secured_up_keeps_its_keys_and_starts_without_default_table(start: Callable[..., Up], base_port: int) -> None:
    up = start(base_port, "--secure", "--no-gateway")
    up.wait_until_serving()
    keys = up.data / "admin.keys"
    assert f"zkv status --address 127.0.0.1:{base_port} --keys {keys}\n" in "".join(up.lines)
    with zkv.connect(f"127.0.0.1:{base_port}", keys=keys) as client:
        client.drop_table("default")
    assert up.stop(signal.SIGTERM) == 0
    second_run = start(base_port)
    second_run.wait_until_serving()
    assert "The table 'default' was dropped." in "".join(second_run.lines)
    assert f" --keys {keys}\n" in "".join(second_run.lines)


def test_damaged_node_reports_once_and_others_serve(start: Callable[[int], Up], base_port: int) -> None:
    up = start(base_port)
    up.wait_until_serving()
    (up.data / "node2" / "identity.json").write_text("{")
    for action in (Action.KILL, Action.START):
        give_order(up.data, Order(action, "node2"))
    up.wait_for(
        lambda: any(f"exit status {Exit.STORAGE.value}" in line for line in up.lines), "node2 reports its exit status"
    )
    with zkv.connect(f"127.0.0.1:{base_port}") as client:
        client.put("without", "node2")
        assert client.get("without") == b"node2"
    assert up.stop(signal.SIGTERM) == 0
    assert sum("ERROR node2" in line for line in up.lines) == 1


def test_signal_during_start_stops_all_processes(tmp_path: Path) -> None:
    script = """if True:
        import signal, sys
        from pathlib import Path
        from zkv.local.procfile import Processes
        commands = {"first": "kill -TERM $PPID; exec sleep 600", "second": ["sleep", "600"]}
        processes = Processes(commands, Path(), {"PATH": "/usr/bin:/bin"}, Path())
        signals = []
        signal.signal(signal.SIGTERM, lambda number, frame: signals.append(number))
        with processes:
            while not signals:
                signal.sigtimedwait([], 0.01)
    """
    ended = subprocess.run([sys.executable, "-c", script], cwd=tmp_path, timeout=WITHIN_S, check=False)
    assert ended.returncode == 0


def test_ctrl_c_after_start_stops_cluster(start: Callable[[int], Up], base_port: int) -> None:
    up = start(base_port)
    up.wait_for(lambda: bool(up.lines), "the first line")
    assert up.stop(signal.SIGINT) == 0


def test_killed_up_leaves_no_process(start: Callable[[int], Up], base_port: int) -> None:
    up = start(base_port)
    up.wait_until_serving()
    pids = [up.pid(name) for name in NAMES]
    up.process.kill()
    wait_until(lambda: not any(map(is_running, pids)), "all processes have ended")


def test_closed_stdout_stops_cluster(tmp_path: Path, base_port: int) -> None:
    up = run_up(tmp_path, base_port)
    assert up.stdout is not None
    up.stdout.readline()  # like `bin/up | head -1`, with more output to come
    up.stdout.close()
    assert up.wait(WITHIN_S) == 1
    pids = [int(file.read_text()) for file in tmp_path.glob("*/lock")]
    assert (len(pids) > 0, [pid for pid in pids if is_running(pid)]) == (True, [])


def test_nohup_keeps_sighup_ignored(tmp_path: Path) -> None:
    previous = {number: signal.getsignal(number) for number in (signal.SIGHUP, signal.SIGINT, signal.SIGTERM)}
    try:
        for handler in (signal.SIG_IGN, signal.SIG_DFL):
            signal.signal(signal.SIGHUP, handler)
            up_module._Run(LocalCluster(7400), {}, tmp_path, tmp_path)
            assert (signal.getsignal(signal.SIGHUP) == signal.SIG_IGN) == (handler == signal.SIG_IGN)
    finally:
        for number, handler in previous.items():
            signal.signal(number, handler)


def test_honcho_runs_procfile(tmp_path: Path, base_port: int) -> None:
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    environment = os.environ | {"PATH": path, "ZKV_DATA": str(tmp_path), "ZKV_PORT": str(base_port)}
    command = [sys.executable, "-m", "honcho", "-f", str(ROOT / "Procfile"), "start"]
    honcho = subprocess.Popen(command, env=environment, stdout=subprocess.DEVNULL)
    try:
        with zkv.connect(f"127.0.0.1:{base_port}", timeout_s=WITHIN_S) as client:
            client.put("greeting", "hello")
        pids = [int((tmp_path / name / "pid").read_text()) for name in NAMES]
    finally:
        honcho.terminate()
        honcho.wait(WITHIN_S)
    assert not any(map(is_running, pids))


def test_unusable_directory_or_port_is_one_line(tmp_path: Path, base_port: int) -> None:
    def error_line(data: Path, port: int) -> str:
        up = Up(data, port)
        assert up.process.wait(WITHIN_S) == 1
        up.close()
        assert len(up.lines) == 1
        return up.lines[0]

    (tmp_path / "file").write_text("")
    inside_a_file = tmp_path / "file" / "data"
    assert f"zkv: cannot write in {inside_a_file}: Not a directory" in error_line(inside_a_file, base_port)
    with socket.create_server(("127.0.0.1", base_port + 20)):
        assert f"zkv: port {base_port + 20} is already in use on 127.0.0.1" in error_line(tmp_path / "data", base_port)


@pytest.mark.release
def test_second_start_on_same_data_fails(start: Callable[[int], Up], base_port: int) -> None:
    up = start(base_port)
    up.wait_for(lambda: bool(up.lines), "the first line")
    second = Up(up.data, base_port)
    assert second.process.wait(WITHIN_S) == 1
    second.close()
    assert len(second.lines) == 1
    assert second.lines[0].startswith(f"zkv: {up.data} is in use by another `zkv up`")


def words_after(command: list[str], option: str) -> str:
    return command[command.index(option) + 1]


def test_ha_cluster_has_three_coordinators_and_five_nodes(tmp_path: Path) -> None:
    cluster = LocalCluster(7600, ha=True)
    commands = cluster.commands(tmp_path)
    assert list(commands) == ["c1", "c2", "c3", "node1", "node2", "node3", "node4", "node5"]
    assert cluster.ports == [7600, 7601, 7602, 7603, 7604, 7605, 7610, 7620, 7630, 7640, 7650]
    group = "c1=127.0.0.1:7600/7601,c2=127.0.0.1:7602/7603,c3=127.0.0.1:7604/7605"
    assert {words_after(commands[name], "--group") for name in cluster.coordinators} == {group}
    assert {words_after(commands[name], "--join") for name in cluster.nodes} == {
        "127.0.0.1:7600,127.0.0.1:7602,127.0.0.1:7604"
    }
    assert words_after(commands["node5"], "--data") == str(tmp_path / "node5")


@pytest.mark.release
def test_up_runs_the_processes_of_a_procfile(tmp_path: Path, base_port: int) -> None:
    """As earlier versions did by default."""
    words = [sys.executable, "-m", "zkv", "up", "--procfile", str(ROOT / "Procfile"), "--port", str(base_port)]
    words.append("--no-gateway")
    with subprocess.Popen([*words, "--data", str(tmp_path)], stdout=subprocess.PIPE, text=True) as up:
        assert up.stdout is not None
        assert any("Press Ctrl-C" in line for line in up.stdout)
        up.terminate()
        assert up.wait(WITHIN_S) == 0
