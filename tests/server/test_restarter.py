"""The restarter: which processes it restarts, its pauses, and signals."""

import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.processes import is_running
from zkv.exit_codes import Exit
from zkv.server.restarter import PAUSE_S_MAX, PAUSE_S_MIN, STABLE_S, next_pause_s

pytestmark = pytest.mark.timing

WITHIN_S = 20.0
# The child appends its pid to a file and then runs the code of the test.
CHILD = "import os, sys, time, signal; open(sys.argv[1], 'a').write(f'{os.getpid()}\\n'); "
AS_MODULE = ("-m", "zkv.server.restarter")
WITH_LONG_PAUSE = (
    "-c",
    "import sys; from zkv.server import restarter;"
    "restarter.PAUSE_S_MIN = 3_600.0; sys.exit(restarter.main(sys.argv[1:]))",
)


class Restarted:
    """A restarter under test, and the pids of its children so far."""

    def __init__(self, folder: Path, then: str, program: tuple[str, str] = AS_MODULE) -> None:
        self.pids_file = folder / "pids"
        command = [sys.executable, *program, "child", "--"]
        command += [sys.executable, "-c", CHILD + then, str(self.pids_file)]
        self.process = subprocess.Popen(command, stderr=subprocess.PIPE, text=True)
        self.lines: list[str] = []
        assert self.process.stderr is not None
        self._reader = threading.Thread(target=self.lines.extend, args=(iter(self.process.stderr.readline, ""),))
        self._reader.start()

    def pids(self) -> list[int]:
        return [int(line) for line in self.pids_file.read_text().splitlines()] if self.pids_file.exists() else []

    def wait_until(self, condition: Callable[[], bool]) -> None:
        end = time.monotonic() + WITHIN_S
        while not condition():
            assert time.monotonic() < end, f"children {self.pids()}, log {self.lines}"
            time.sleep(0.01)

    def has_no_process(self) -> bool:
        """Whether all processes have closed the stderr that they share. An orphan's pid can stay, as a zombie."""
        return not self._reader.is_alive()

    def stop(self, number: signal.Signals) -> int:
        self.process.send_signal(number)
        return self.process.wait(WITHIN_S)

    def close(self) -> None:
        if self.process.poll() is None:
            self.process.kill()
            self.process.wait()
        for pid in self.pids():
            if is_running(pid):
                os.kill(pid, signal.SIGKILL)
        self._reader.join()
        assert self.process.stderr is not None
        self.process.stderr.close()


@pytest.fixture
def restart(tmp_path: Path) -> Iterator[Callable[[str], Restarted]]:
    restarters: list[Restarted] = []

    def begin(then: str) -> Restarted:
        restarters.append(Restarted(tmp_path, then))
        return restarters[-1]

    yield begin
    for restarter in restarters:
        restarter.close()


def test_killed_child_is_restarted(restart: Callable[[str], Restarted]) -> None:
    running = restart("signal.pause()")
    running.wait_until(lambda: len(running.pids()) == 1)
    os.kill(running.pids()[0], signal.SIGKILL)
    running.wait_until(lambda: len(running.pids()) == 2)
    assert running.process.poll() is None
    assert "WARNING child killed by SIGKILL; restarting in 0.2 s" in running.lines[0]


def test_crashing_child_is_restarted_with_growing_pauses(restart: Callable[[str], Restarted]) -> None:
    running = restart("sys.exit(1)")
    running.wait_until(lambda: len(running.lines) >= 3)
    pauses = [line.split(" restarting in ")[1] for line in running.lines[:3]]
    assert pauses == ["0.2 s\n", "0.4 s\n", "0.8 s\n"]


@pytest.mark.parametrize("status", [Exit.STORAGE, Exit.START, Exit.OK])
def test_child_with_final_status_is_not_restarted(status: Exit, restart: Callable[[str], Restarted]) -> None:
    running = restart(f"sys.exit({status.value})")
    running.wait_until(lambda: len(running.lines) == 1)
    assert f"ended with exit status {status.value}" in running.lines[0]
    assert ("stopped on purpose" if status == Exit.OK else "fix the cause") in running.lines[0]
    assert running.process.poll() is None, "otherwise a supervisor would stop the other processes"
    assert running.stop(signal.SIGTERM) == status
    assert len(running.pids()) == 1


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_signal_stops_child_before_restarter(
    number: signal.Signals, restart: Callable[[str], Restarted], tmp_path: Path
) -> None:
    output = tmp_path / "output"
    running = restart(
        f"bye = lambda *_: (open({str(output)!r}, 'w').write('bye'), sys.exit(0));"
        "signal.signal(signal.SIGTERM, bye);"
        "print('ready', file=sys.stderr, flush=True); [signal.pause() for _ in iter(int, 1)]"
    )
    running.wait_until(lambda: running.lines == ["ready\n"])
    assert running.stop(number) == 0
    assert output.read_text() == "bye"
    assert [pid for pid in running.pids() if is_running(pid)] == []


@pytest.mark.parametrize("then", ["signal.pause()", "os.kill(os.getpid(), signal.SIGSTOP)"], ids=["running", "paused"])
def test_child_ends_with_a_killed_restarter(then: str, restart: Callable[[str], Restarted]) -> None:
    running = restart(f"signal.signal(signal.SIGTERM, signal.SIG_IGN); os.write(2, b'ready\\n'); {then}")
    running.wait_until(lambda: running.lines == ["ready\n"])
    running.stop(signal.SIGKILL)
    running.wait_until(running.has_no_process)


def test_signal_ends_pause(tmp_path: Path) -> None:
    with closing(Restarted(tmp_path, "sys.exit(1)", WITH_LONG_PAUSE)) as running:
        running.wait_until(lambda: len(running.lines) == 1)
        assert "restarting in 3600.0 s" in running.lines[0]
        assert running.stop(signal.SIGTERM) == 0
        assert len(running.pids()) == 1


def test_pause_doubles_to_maximum_and_resets_after_stable_run() -> None:
    pauses = [0.0]
    for _ in range(10):
        pauses.append(next_pause_s(pauses[-1], uptime_s=0.1))
    assert pauses[1:4] == [PAUSE_S_MIN, 2 * PAUSE_S_MIN, 4 * PAUSE_S_MIN]
    assert pauses[-1] == PAUSE_S_MAX
    assert next_pause_s(PAUSE_S_MAX, uptime_s=STABLE_S) == PAUSE_S_MIN


def test_missing_command_is_logged_in_one_line(tmp_path: Path) -> None:
    command = [sys.executable, "-m", "zkv.server.restarter", "child", "--", str(tmp_path / "nothing")]
    ended = subprocess.run(command, capture_output=True, text=True, check=False)
    assert ended.returncode == 1
    assert ended.stderr.endswith(f"ERROR child command not found: {tmp_path / 'nothing'}\n")
    assert ended.stderr.count("\n") == 1


def test_command_missing_during_restart_is_retried(tmp_path: Path) -> None:
    starts, command = tmp_path / "starts", tmp_path / "command"

    def install() -> None:
        command.write_text(f"#!/bin/sh\necho started >> {starts}\nrm {command}\nexit 1\n")
        command.chmod(0o755)

    install()
    words = [sys.executable, "-m", "zkv.server.restarter", "child", "--", str(command)]
    with subprocess.Popen(words, stderr=subprocess.PIPE, text=True) as process:
        assert process.stderr is not None
        assert process.stderr.readline().endswith("ended with exit status 1; restarting in 0.2 s\n")
        line = "cannot be started: No such file or directory; restarting in 0.4 s\n"
        assert process.stderr.readline().endswith(line)
        install()
        assert "ended with exit status 1" in process.stderr.readline()
        assert starts.read_text() == "started\nstarted\n"
        process.terminate()
        assert process.wait(WITHIN_S) == 0


def test_sighup_is_passed_on_and_ends_no_pause(tmp_path: Path) -> None:
    code = "signal.signal(signal.SIGHUP, lambda *_: os._exit(70)); os.write(2, b'ready\\n'); time.sleep(WAIT)"
    restarted = Restarted(tmp_path, code.replace("WAIT", str(WITHIN_S)))
    try:
        restarted.wait_until(lambda: "ready\n" in restarted.lines)
        restarted.process.send_signal(signal.SIGHUP)
        restarted.wait_until(lambda: any("not started again" in line for line in restarted.lines))
        with pytest.raises(subprocess.TimeoutExpired):
            restarted.process.wait(0.2)
        assert restarted.stop(signal.SIGTERM) == 70
    finally:
        restarted.close()
