"""The parent process of the command of `zkv lock`. It ends the command before the lock can pass to another process.

It is a process of its own, so it also acts if `zkv lock` is killed or stopped. The command stays in the process group
of `zkv lock`, so the terminal and pipelines work as without the lock. The two exchange lines over a socket:

| from | line | meaning |
|---|---|---|
| `zkv lock` | `expires MS` | The lock can expire at this time of `now_ms`. |
| `zkv lock` | `lost` | The lock was lost. The end of the stream means the same. |
| `zkv lock` | `signal NUMBER` | Pass this signal on. |
| supervisor | `started PID`, `failed ERRNO` | The command runs, or cannot be started. |
| supervisor | `exited STATUS`, `ended` | The command has exited by itself, or was ended because of the lock. |
"""

import ctypes
import os
import select
import signal
import socket
import subprocess
import sys
from collections.abc import Iterable
from contextlib import closing, suppress
from pathlib import Path
from typing import Final

from zkv.net.clock import now_ms

PASSED_SIGNALS: Final = (signal.SIGHUP, signal.SIGINT, signal.SIGQUIT, signal.SIGTERM)
# the supervisor starts with these blocked
BLOCKED_SIGNALS: Final = (*PASSED_SIGNALS, signal.SIGTSTP, signal.SIGTTIN, signal.SIGTTOU)
_TERMINAL_SIGNALS: Final = (signal.SIGINT, signal.SIGQUIT)  # a terminal sends them to the whole process group
_GRACE_MS_MAX: Final = 10_000  # between SIGTERM and SIGKILL; at most a fifth of the TTL
_MARGIN_MS_MAX: Final = 1_000  # between SIGKILL and the expiry of the lock; at most a tenth of the TTL
_ENDING_MS: Final = 20  # between two searches for processes that are to end
_IDLE_MS: Final = 1_000  # the longest wait, because a timer does not count the time for which the machine is suspended
_PR_SET_PDEATHSIG: Final = 1  # see prctl(2)
_PR_SET_CHILD_SUBREAPER: Final = 36
_IS_LINUX: Final = sys.platform == "linux"


class Channel:
    """One end of the socket between `zkv lock` and the supervisor."""

    def __init__(self, end: socket.socket) -> None:
        self.end = end
        self.is_open = True
        self._received = b""

    def send(self, word: str, number: int = 0) -> None:
        """Send a line. It is dropped if the other process has ended, or has long stopped reading."""
        with suppress(OSError):
            self.end.send(f"{word} {number:d}\n".encode(), socket.MSG_DONTWAIT)

    def receive(self, timeout_s: float, *others: socket.socket) -> list[tuple[str, int]]:
        """Wait up to `timeout_s` for data, and return the complete lines that have arrived, each as word and number.

        It returns earlier if one of the `others` is readable. At the end of the stream, `is_open` becomes False.
        """
        poll = select.poll()
        for one in [self.end, *others] if self.is_open else others:
            poll.register(one, select.POLLIN)
        if self.end.fileno() in dict(poll.poll(timeout_s * 1_000)):
            data = b""
            with suppress(ConnectionError):
                data = self.end.recv(65_536)
            self.is_open = bool(data)
            self._received += data
        *lines, self._received = self._received.split(b"\n")
        return [(word.decode(), int(number)) for word, number in map(bytes.split, lines)]


class Supervisor:
    """Runs one command, and ends it with all its descendants before the lock can expire.

    `zkv lock` keeps sending the time at which the lock can expire; `expires_ms` is the first such time. When that time
    comes near, or the lock is lost, the processes get SIGTERM, and SIGKILL after a stop timeout.
    """

    def __init__(self, channel: Channel, ttl_ms: int, expires_ms: int) -> None:
        self._channel = channel
        self._grace_ms = min(ttl_ms // 5, _GRACE_MS_MAX)
        self._margin_ms = min(ttl_ms // 10, _MARGIN_MS_MAX)
        self._expires_ms = expires_ms
        self._is_lost = False
        self._was_signalled = False
        self._command = 0
        self._status: int | None = None
        self._found: set[int] = set()  # without a subreaper, a child is not found again once its parent has ended
        self._wakeups, self._wake_end = socket.socketpair()

    def run(self, command: list[str]) -> None:
        """Run the command until it exits or must be ended because of the lock, and send the outcome to `zkv lock`.

        The command is not started if the lock is already lost or near its expiry, or if a signal has come first. If a
        signal was passed on to the command, its remaining children are ended after it has exited.
        """
        self._watch_children()
        self._receive(0)
        if self._status is not None or self._time_left_ms() <= 0:
            self._report(self._status)
            return
        try:
            process = subprocess.Popen(command, close_fds=False, preexec_fn=_prepare_command)
        except OSError as error:
            self._channel.send("failed", error.errno or 0)
            return
        self._command, process.returncode = process.pid, 0  # `_receive` waits for it, as for all other children
        for number in _TERMINAL_SIGNALS:
            _take_pending(number)  # it may be older than the command
        self._channel.send("started", self._command)
        while self._status is None and (left_ms := self._time_left_ms()) > 0:
            self._receive(min(left_ms, _IDLE_MS))
        status = self._status
        if status is None or self._was_signalled:
            self._end_all()
        self._report(status)

    def close(self) -> None:
        """Close the sockets that report the end of a child."""
        signal.set_wakeup_fd(-1)
        self._wakeups.close()
        self._wake_end.close()

    def _report(self, status: int | None) -> None:
        self._channel.send("ended" if status is None else "exited", status or 0)

    def _watch_children(self) -> None:
        for end in (self._wakeups, self._wake_end):
            end.setblocking(False)
        signal.set_wakeup_fd(self._wake_end.fileno(), warn_on_full_buffer=False)
        signal.signal(signal.SIGCHLD, lambda number, frame: None)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGCHLD])
        _prctl(_PR_SET_CHILD_SUBREAPER, 1)

    def _time_left_ms(self) -> int:
        """Return the time until the command must get SIGTERM. It is 0 if the lock is lost or `zkv lock` has ended."""
        if self._is_lost or not self._channel.is_open:
            return 0
        return self._expires_ms - self._margin_ms - self._grace_ms - now_ms()

    def _receive(self, timeout_ms: int) -> None:
        """Wait up to `timeout_ms` for lines of `zkv lock` or the end of a child, and handle what has happened.

        This records a new expiry time or the loss of the lock, passes on signals, and stores the command's exit status.
        """
        for word, number in self._channel.receive(timeout_ms / 1_000, self._wakeups):
            if word == "expires":
                self._expires_ms = number
            elif word == "lost":
                self._is_lost = True
            else:
                self._pass_on(number)
        with suppress(BlockingIOError):
            self._wakeups.recv(4_096)
        with suppress(ChildProcessError):
            while (child := os.waitpid(-1, os.WNOHANG))[0]:
                if child[0] == self._command:
                    self._status = os.waitstatus_to_exitcode(child[1])

    def _pass_on(self, number: int) -> None:
        """Send a signal to all processes of the command, unless they have got it from the terminal.

        Before the command has started, the signal becomes its exit status, so that it is never started.
        """
        if not self._command:
            self._status = -number
            return
        self._was_signalled = True
        skipped_group = os.getpgrp() if number in _TERMINAL_SIGNALS and _take_pending(number) else None
        for pid in self._processes():
            with suppress(OSError):
                if os.getpgid(pid) != skipped_group:
                    os.kill(pid, number)

    def _end_all(self) -> None:
        """Send SIGTERM to all processes of the command, and return when none is left.

        Those that remain get SIGKILL after the stop timeout, or earlier if the lock is about to expire.
        """
        kill_ms = now_ms() + self._grace_ms
        send_signal(self._processes(), signal.SIGTERM)
        while left := self._processes():
            if now_ms() >= min(kill_ms, self._expires_ms - self._margin_ms):
                send_signal(left, signal.SIGKILL)
            self._receive(_ENDING_MS)

    def _processes(self) -> list[int]:
        found = [pid for pid in process_tree([os.getpid(), *self._found]) if pid != os.getpid()]
        self._found = set() if _IS_LINUX else set(found)
        return found


def process_tree(roots: Iterable[int]) -> list[int]:
    """Return the pids of the `roots` that still run, and of all their descendants."""
    parents = _parents_in_proc() if _IS_LINUX else _parents_by_ps()
    children: dict[int, list[int]] = {}
    for pid, parent in parents.items():
        children.setdefault(parent, []).append(pid)
    found = [pid for pid in roots if pid in parents]
    for pid in found:
        found += children.pop(pid, [])
    return list(dict.fromkeys(found))


def send_signal(pids: Iterable[int], number: int) -> None:
    """Send a signal to each process that still exists and accepts it from this user."""
    for pid in pids:
        with suppress(OSError):
            os.kill(pid, number)


def _parents_in_proc() -> dict[int, int]:
    parents = {}
    for pid in [path.name for path in Path("/proc").iterdir() if path.name.isdigit()]:
        with suppress(OSError, IndexError):  # the process has ended
            parents[int(pid)] = int(Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()[1])
    return parents


def _parents_by_ps() -> dict[int, int]:
    with subprocess.Popen(["/bin/ps", "-A", "-o", "pid=", "-o", "ppid="], stdout=subprocess.PIPE) as ps:
        rows = map(bytes.split, ps.communicate()[0].splitlines())
    return {int(pid): int(parent) for pid, parent in rows if int(pid) != ps.pid}


def _take_pending(number: int) -> bool:
    """Return whether this blocked signal is pending for this process, and consume it if so."""
    is_pending = number in signal.sigpending()
    if is_pending:
        signal.sigwait([number])
    return is_pending


def _prepare_command() -> None:
    """Unblock the signals in the command's process, and on Linux have it killed if the supervisor dies.

    This runs in the child, just before it executes the command.
    """
    _prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)  # in case the supervisor is killed, too
    signal.pthread_sigmask(signal.SIG_UNBLOCK, BLOCKED_SIGNALS)


def _prctl(option: int, value: int) -> None:
    if _IS_LINUX:
        ctypes.CDLL(None).prctl(option, *map(ctypes.c_ulong, (value, 0, 0, 0)))


def main(descriptor: str, ttl_ms: str, expires_ms: str, *command: str) -> None:
    """Run `command` under a Supervisor. This is the entry point of the process that `zkv lock` starts.

    `descriptor` is the number of the socket to `zkv lock`, and `expires_ms` is when the lock can first expire.
    """
    with socket.socket(fileno=int(descriptor)) as end:
        end.set_inheritable(False)
        with closing(Supervisor(Channel(end), int(ttl_ms), int(expires_ms))) as supervisor:
            supervisor.run(list(command))
