"""Starts, monitors and stops the load processes."""

import signal
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from random import Random
from types import TracebackType
from typing import Self

import msgspec

from zkv.lab.chaos.event_log import ChaosFailed
from zkv.lab.chaos.gateway_load import GatewayLoadSettings
from zkv.lab.chaos.load import LoadSettings
from zkv.lab.chaos.tenant_load import TenantLoadSettings

_END_S = 45.0  # far beyond the longest deadline of a request
_GATEWAY_END_S = 300.0  # with the final reads and the checks

Settings = LoadSettings | GatewayLoadSettings | TenantLoadSettings


class LoadProcesses:
    """The load processes. If this process ends, their stdin is closed and they end too."""

    def __init__(self, settings: Sequence[Settings], folder: Path) -> None:
        self._logs = [folder / f"load-{load.name}.log" for load in settings]
        self._end_s = _END_S if all(isinstance(load, LoadSettings) for load in settings) else _GATEWAY_END_S
        self._processes = [_start(load, log) for load, log in zip(settings, self._logs, strict=True)]
        started = zip(settings, self._processes, strict=True)
        self._holders = [
            (load.name, process) for load, process in started if isinstance(load, LoadSettings) and load.cache
        ]

    @contextmanager
    def holder_paused(self, rng: Random) -> Iterator[str]:
        """Within the block, a random process with a read cache is stopped. Yields its name."""
        name, process = rng.choice(self._holders)
        process.send_signal(signal.SIGSTOP)
        try:
            yield name
        finally:
            process.send_signal(signal.SIGCONT)

    def check_processes(self) -> None:
        """Raises ChaosFailed if a load process ended before `stop`."""
        for process, log in zip(self._processes, self._logs, strict=True):
            if process.poll() is not None:
                raise ChaosFailed(f"a load process ended with exit status {process.returncode}: see {log}")

    def stop(self) -> None:
        """Stop all load processes, and wait for their last replies. Raises ChaosFailed if one failed."""
        for process in self._processes:
            assert process.stdin is not None
            process.stdin.close()
        end = time.monotonic() + self._end_s
        problems = [_wait_for_end(process, log, end) for process, log in zip(self._processes, self._logs, strict=True)]
        if any(problems):
            raise ChaosFailed("; ".join(filter(None, problems)))

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        for process in self._processes:
            process.kill()
            process.communicate()  # also closes its pipe


def _start(settings: Settings, log: Path) -> subprocess.Popen[bytes]:
    command = [sys.executable, "-m", type(settings).__module__, msgspec.json.encode(settings).decode()]
    with log.open("wb") as output:
        # In its own session, so that Ctrl-C reaches only the run, which then stops the load.
        return subprocess.Popen(command, stdin=subprocess.PIPE, stdout=output, stderr=output, start_new_session=True)


def _wait_for_end(process: subprocess.Popen[bytes], log: Path, end: float) -> str:
    """Wait until the process has written its history and ended. Returns the problem, or ""."""
    try:
        status = process.wait(max(0.0, end - time.monotonic()))
    except subprocess.TimeoutExpired:
        return f"a request did not end by its deadline: see {log}"
    return f"a load process ended with exit status {status}: see {log}" if status else ""
