"""Keeps one process running: `python -m zkv.server.restarter [--until-killed] NAME -- COMMAND...`

After a crash, the restarter starts the process again. The pause doubles with each crash within STABLE_S. A process with
a final exit status (`zkv.exit_codes`) is not restarted: an operator must act first, for example after a failed
flush (rule 4). The restarter then runs on until it is stopped, so that a supervisor does not stop the other processes.
SIGTERM and SIGINT reach the process as SIGTERM, and SIGUSR1 reaches it as SIGKILL. The restarter then ends after the
process. SIGHUP is passed on. If the restarter is killed, the process is killed too.

`--until-killed` is for the nodes of `zkv up`, whose users try out failures: SIGKILL and SIGTERM are final, too, and
the restarter ends at a final status.
"""

import logging
import os
import select
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from types import FrameType

from zkv import exit_codes
from zkv.server.logs import begin_logging

PAUSE_S_MIN = 0.2
PAUSE_S_MAX = 10.0
STABLE_S = 10.0  # after this running time, the next pause is the shortest one
# Options of the first start only. A coordinator that has lost its data directory since must not found a new cluster.
FIRST_START_ONLY = ("--new-cluster",)
UNTIL_KILLED = "--until-killed"
KILL_CHILD = signal.SIGUSR1
# Reads a pid, and kills that process at the end of its input. It ignores the signals that a whole group can get.
_GUARD = "trap '' HUP INT QUIT TERM USR1; read -r pid && { read -r rest; kill -KILL $pid; }"

log = logging.getLogger(__name__)


def next_pause_s(pause_s: float, uptime_s: float) -> float:
    """Return the pause before a restart: twice the last `pause_s`, up to PAUSE_S_MAX.

    It is PAUSE_S_MIN after the first crash (`pause_s` 0), and after a run of STABLE_S or longer.
    """
    if uptime_s >= STABLE_S or not pause_s:
        return PAUSE_S_MIN
    return min(2 * pause_s, PAUSE_S_MAX)


class Restarter:
    """Runs one child process at a time. Sets the signal handlers and the wakeup descriptor of the main thread."""

    def __init__(self, command: list[str], *, until_killed: bool = False) -> None:
        self._command = command
        self._until_killed = until_killed
        self._end_signal = signal.SIGTERM
        self._child: subprocess.Popen[bytes] | None = None
        self._stopping = False
        self._wakeup, writer = socket.socketpair()
        writer.setblocking(False)
        self._wakeup_writer = writer
        signal.set_wakeup_fd(writer.fileno(), warn_on_full_buffer=False)
        for number in (signal.SIGTERM, signal.SIGINT, KILL_CHILD):
            signal.signal(number, self._stop)
        signal.signal(signal.SIGHUP, self._pass_on)

    def run(self) -> int:
        """Run the command, and start it again after each crash, until a stop signal. Then return 0.

        After a final exit status, it only waits for the signal, and returns that status. With `until_killed`, it
        returns at once then, and also after the child was ended by SIGKILL or SIGTERM.
        """
        pause_s = 0.0
        while not self._stopping:
            started_s = time.monotonic()
            status, outcome = self._run_child()
            if self._stopping:
                break
            is_final = not exit_codes.may_restart(status)
            if self._until_killed and (is_final or -status in (signal.SIGKILL, signal.SIGTERM)):
                level = logging.WARNING if status else logging.INFO  # 0: it was stopped or removed on purpose
                log.log(level, "%s; it stays down until `zkv up start` starts it", outcome)
                return max(status, 0)
            if is_final:
                advice = "fix the cause, then" if status else "it was stopped on purpose; to start it,"
                log.warning("%s; not started again: %s restart all processes", outcome, advice)
                self._pause(None)
                return status
            self._command = [word for word in self._command if word not in FIRST_START_ONLY]
            pause_s = next_pause_s(pause_s, time.monotonic() - started_s)
            log.warning("%s; restarting in %.1f s", outcome, pause_s)
            self._pause(pause_s)
        return 0

    def _run_child(self) -> tuple[int, str]:
        """Start the child and wait for its end. Return its exit status and the outcome for the log.

        If the system cannot start it now, that counts as a crash: for example, memory is short or the command's file is
        being replaced. Raises FileNotFoundError if the command is missing at the first start.
        """
        is_first = self._child is None
        with ExitStack() as stack:
            try:
                register = stack.enter_context(_guard())
                self._child = subprocess.Popen(self._command, preexec_fn=register)
            except OSError as error:
                if is_first and isinstance(error, FileNotFoundError):
                    raise
                return exit_codes.Exit.FAILED, f"cannot be started: {error.strerror}"
            if self._stopping:  # the signal arrived before the child existed
                self._child.send_signal(self._end_signal)
            status = self._child.wait()
        return status, outcome_of(status)

    def _pause(self, seconds: float | None) -> None:
        """Wait for the given time or a stop. None: wait only for a stop."""
        end_s = time.monotonic() + (seconds or 0.0)
        while not self._stopping:
            left_s = None if seconds is None else max(end_s - time.monotonic(), 0.0)
            if not select.select([self._wakeup], [], [], left_s)[0]:
                return
            self._wakeup.recv(4096)

    def _pass_on(self, number: int, frame: FrameType | None) -> None:
        del frame
        if self._child is not None and self._child.returncode is None:
            self._child.send_signal(number)

    def _stop(self, number: int, frame: FrameType | None) -> None:
        self._stopping = True
        if number == KILL_CHILD:
            self._end_signal = signal.SIGKILL
        self._pass_on(self._end_signal, frame)


@contextmanager
def _guard() -> Iterator[Callable[[], object]]:
    """Yield a function for a new child to call before it executes its command.

    If this process ends within the block, even by SIGKILL, a shell kills that child. Unlike a pipe that the child would
    watch, this works for any command, and for one that is paused. Unlike `prctl`, it also works on macOS.
    """
    with subprocess.Popen(["/bin/sh", "-c", _GUARD], stdin=subprocess.PIPE) as shell:
        assert shell.stdin is not None
        pipe = shell.stdin.fileno()
        try:
            yield lambda: os.write(pipe, b"%d\n" % os.getpid())
        finally:
            shell.kill()  # the child has ended, and another process can get its pid


def outcome_of(status: int) -> str:
    """Describe for the log how a child has ended."""
    if status < 0:
        return f"killed by {signal.Signals(-status).name}"
    if status == exit_codes.Exit.STORAGE:
        return f"ended with exit status {status}: its data directory needs an operator (docs/operate/emergencies.md)"
    return f"ended with exit status {status}"


def main(arguments: list[str]) -> int:
    """Run the command line. Returns the exit status."""
    until_killed = arguments[:1] == [UNTIL_KILLED]
    arguments = arguments[until_killed:]
    if len(arguments) < 3 or arguments[1] != "--":
        sys.stderr.write("usage: python -m zkv.server.restarter [--until-killed] NAME -- COMMAND...\n")
        return exit_codes.Exit.USAGE
    name, _, *command = arguments
    begin_logging(name)
    try:
        return Restarter(command, until_killed=until_killed).run()
    except FileNotFoundError:
        log.error("command not found: %s", command[0])
        return exit_codes.Exit.FAILED


if __name__ == "__main__":
    raise SystemExit(main(sys.argv[1:]))
