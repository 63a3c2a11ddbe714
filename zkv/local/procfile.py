"""Runs several processes, such as those of a Procfile. Logs each line of output after the name of its process.

All processes end with this one: after a signal during the start, after a closed stdout, and after `kill -9` of this
process (see `ProcessReaper`). A stdout that is not read stops none of them: lines are dropped and counted instead.
"""

import subprocess
import sys
import threading
import time
from collections.abc import Collection, Mapping
from pathlib import Path
from types import TracebackType
from typing import IO, Final, Self, TextIO

from zkv.local.cluster_log import ClusterLog
from zkv.local.process_reaper import ProcessReaper
from zkv.server.line_writer import LineWriter, queued_stream, write_all

_STOP_S: Final = 15.0  # from SIGTERM to SIGKILL
_FIRST_STOP_S: Final = 5.0  # for the processes that are stopped before the others
_READ_S: Final = 1.0  # maximum time to read the last lines of a process
_COLOURS: Final = 6


Command = str | list[str]  # a line for the shell, or the words of a command


def read_procfile(procfile: Path) -> dict[str, Command]:
    """The commands of a Procfile, by process name."""
    lines = [line.partition(":") for line in procfile.read_text().splitlines() if line and not line.startswith("#")]
    return {name.strip(): command.strip() for name, _, command in lines}


class Processes:
    """Context manager that starts the processes and stops them at the end."""

    def __init__(
        self,
        commands: Mapping[str, Command],
        directory: Path,
        environment: Mapping[str, str],
        data: Path,
        optional: Collection[str] = (),
        stopped_first: Collection[str] = (),
    ) -> None:
        """`commands` has the command of each process by name. They run in `directory`, and the log goes to `data`.

        If a process in `optional` exits, the others go on. The processes in `stopped_first` are stopped before the
        others, because they need them to finish their work.
        """
        self._data = data
        self._stopped_first = stopped_first
        self._commands = commands
        self._needed = [name for name in commands if name not in optional]
        self._directory = directory
        self._environment = environment
        self._running: dict[str, subprocess.Popen[bytes]] = {}
        self._readers: list[threading.Thread] = []
        self._stdout = sys.stdout
        self._is_stdout_open = True

    def stop_reason(self) -> str:
        """Return why all processes must stop, or "": stdout is closed, or a process that they need has exited.

        Processes that are `optional`, or that `start` has added later, are not needed.
        """
        if not self._is_stdout_open:
            return "stdout is closed"
        return next((f"{name} has exited" for name in self.exited() if name in self._needed), "")

    def exited(self) -> list[str]:
        """Return the names of the processes that have exited."""
        return [name for name, process in self._running.items() if process.poll() is not None]

    def stdout(self) -> TextIO | None:
        """A stream that prints between the lines of the processes, and likewise never waits for a reader."""
        return queued_stream(self._output, self._stdout) if self._stdout is not None else None

    def show_warnings(self) -> None:
        """Print the warnings that were held back during the start, and from now on print each at once."""
        self._log.show_warnings()

    def start(self, name: str, command: Command) -> bool:
        """Start `command` as the process `name`. Returns False instead if a process of that name is running."""
        if name in self._running and self._running[name].poll() is None:
            return False
        self._launch(name, command)
        return True

    def stop(self, name: str, number: int, within_s: float) -> bool:
        """Send the signal `number` to the process, and wait up to `within_s`. Returns whether it has exited."""
        self._running[name].send_signal(number)
        try:
            self._running[name].wait(within_s)
        except subprocess.TimeoutExpired:
            return False
        return True

    def __enter__(self) -> Self:
        self._output = LineWriter(self._print, _gap_line)
        self._log = ClusterLog(self._data, self._output.put)
        self._reaper = ProcessReaper(None)
        for name, command in self._commands.items():
            self._launch(name, command)
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if not self.stop_reason():  # otherwise, a warning that is not read yet can name the cause
            self._log.hide_further_warnings()
        _end([process for name, process in self._running.items() if name in self._stopped_first], _FIRST_STOP_S)
        _end(self._running.values(), _STOP_S)
        self._reaper.dismiss()  # kills the remaining processes
        for process in self._running.values():
            process.wait()
        for reader in self._readers:
            reader.join(_READ_S)
        self._log.close()
        self._output.close()

    def _launch(self, name: str, command: Command) -> None:
        process = self._running[name] = subprocess.Popen(
            command,
            shell=isinstance(command, str),
            cwd=self._directory,
            env=self._environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            process_group=self._reaper.group,  # so that Ctrl-C reaches only this process
        )
        number = [*self._running].index(name)
        self._readers.append(threading.Thread(target=self._read, args=(name, number, process.stdout), daemon=True))
        self._readers[-1].start()

    def _read(self, name: str, number: int, source: IO[bytes]) -> None:
        label = shown = f"{name:<{max(map(len, self._commands))}} | "
        if self._stdout is not None and self._stdout.isatty():
            shown = f"\033[{31 + number % _COLOURS}m{label}\033[0m"
        with source:
            for line in source:
                self._log.put(line.removesuffix(b"\n") + b"\n", label.encode(), shown.encode())

    def _print(self, lines: bytes) -> None:
        """Write to the descriptor of stdout directly, because a blocked write would hold the lock of `sys.stdout`."""
        try:
            if self._stdout is not None:
                write_all(self._stdout.fileno(), lines)
        except OSError:
            self._is_stdout_open = False


def _gap_line(count: int) -> bytes:
    return f"zkv: dropped {count} lines here: stdout was not read in time\n".encode()


def _end(processes: Collection[subprocess.Popen[bytes]], within_s: float) -> None:
    for process in processes:
        process.terminate()
    deadline = time.monotonic() + within_s
    while time.monotonic() < deadline and any(process.poll() is None for process in processes):
        time.sleep(0.02)
