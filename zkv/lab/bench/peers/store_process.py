"""The processes of another store on this machine, and a measurement of it in a load process of its own."""

import shutil
import subprocess
import tempfile
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Final, Self

import msgspec

from zkv.errors import Unavailable
from zkv.lab.bench.histogram import Histogram
from zkv.lab.bench.peers.result import PeerResult
from zkv.lab.bench.plan import Plan
from zkv.lab.bench.resource_usage import cpu_s_of
from zkv.lab.bench.worker import drive
from zkv.local.process_reaper import ProcessReaper
from zkv.testing.ports import ClaimedPorts

_START_S: Final = 30.0
_POLL_S: Final = 0.05


class PeerTask(msgspec.Struct, frozen=True, kw_only=True):
    """The input of a load process for etcd or Redis. `addresses` are those of the servers that take requests."""

    addresses: list[str]
    plan: Plan


class StoreProcesses:
    """The processes of one store and their directory. Both end with this process, even if it is killed."""

    def __init__(self, name: str, ports: int) -> None:
        self.folder = Path(tempfile.mkdtemp(prefix=f"zkv-peers-{name}-"))
        self._reaper = ProcessReaper(self.folder)
        self._claimed = ClaimedPorts(ports)
        self.ports = list(self._claimed.ports)
        self._started: list[subprocess.Popen[bytes]] = []

    def start(self, command: list[str], *, user: str | None = None) -> subprocess.Popen[bytes]:
        """Start a process with its output in a log file in `folder`. Does not wait until it is ready."""
        log = (self.folder / f"{len(self._started)}.log").open("wb")
        with log:
            process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, user=user, process_group=self._reaper.group
            )
        self._started.append(process)
        return process

    def wait(self, condition: Callable[[], bool]) -> None:
        """Return when the condition holds. Raises Unavailable if a process exits, or after a timeout."""
        end = time.monotonic() + _START_S
        while not condition():
            exited = [process.args for process in self._started if process.poll() is not None]
            if exited or time.monotonic() > end:
                raise Unavailable(f"{exited or 'the nodes'} did not start; see the logs in {self.folder}")
            time.sleep(_POLL_S)

    def cpu_s(self) -> float:
        """Return the CPU seconds of all processes so far."""
        return cpu_s_of(*(process.pid for process in self._started))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        """Kill the processes and delete their directory."""
        for process in self._started:
            process.kill()
            process.wait()
        self._reaper.dismiss()
        self._claimed.release()
        shutil.rmtree(self.folder, ignore_errors=True)


@dataclass(frozen=True)
class PeerStore:
    """A running store. `module` is that of its load process."""

    name: str
    module: str
    promises: str
    processes: StoreProcesses
    addresses: list[str]

    def measure(self, plan: Plan) -> PeerResult:
        """Run one measurement in a separate load process. Raises Unavailable if it exits."""
        task = PeerTask(addresses=self.addresses, plan=plan)
        (outcome,), (before_s, after_s) = drive(self.module, [task], plan, self.processes.cpu_s)
        cpu = (after_s - before_s) / plan.seconds
        rate, load_cpu = outcome.rows / outcome.seconds, outcome.cpu_s / outcome.seconds
        latencies = Histogram(outcome.latencies)
        return PeerResult(
            store=self.name,
            workload=plan.workload,
            outstanding=plan.outstanding,
            ops_per_s=round(rate),
            p50_ms=latencies.quantile_ms(0.5),
            p99_ms=latencies.quantile_ms(0.99),
            p999_ms=latencies.quantile_ms(0.999),
            cpu_us_per_op=round((load_cpu + cpu) * 1e6 / rate, 1) if rate else 0.0,
            load_cpu_us_per_op=round(load_cpu * 1e6 / rate, 1) if rate else 0.0,
            errors=outcome.errors,
            promises=self.promises,
        )
