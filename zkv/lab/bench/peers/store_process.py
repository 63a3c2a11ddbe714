"""The processes of another store on this machine, and a measurement of it in a load process of its own."""

import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

import msgspec

from zkv.errors import Unavailable
from zkv.lab.bench.histogram import Histogram
from zkv.lab.bench.peers.result import PeerResult
from zkv.lab.bench.plan import Outcome, Plan
from zkv.testing.ports import ClaimedPorts

_START_S: Final = 30.0
_POLL_S: Final = 0.05


class PeerTask(msgspec.Struct, frozen=True, kw_only=True):
    """The input of a load process for etcd or Redis. `addresses` are those of the servers that take requests."""

    protocol: str
    addresses: list[str]
    plan: Plan


class StoreProcesses:
    """The processes of one store and their directory."""

    def __init__(self, name: str, ports: int) -> None:
        self.folder = Path(tempfile.mkdtemp(prefix=f"zkv-peers-{name}-"))
        self._claimed = ClaimedPorts(ports)
        self.ports = list(self._claimed.ports)
        self._started: list[subprocess.Popen[bytes]] = []

    def start(self, command: list[str]) -> None:
        """Start a process with its output in a log file in `folder`. Does not wait until it is ready."""
        log = (self.folder / f"{len(self._started)}.log").open("wb")
        with log:
            self._started.append(subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log))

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
        return sum(cpu_s_of(process.pid) for process in self._started)

    def stop(self) -> None:
        """Kill the processes and delete their directory."""
        for process in self._started:
            process.kill()
            process.wait()
        self._claimed.release()
        shutil.rmtree(self.folder, ignore_errors=True)


class PeerStore:
    """A running store. `protocol` selects the client of the load process."""

    def __init__(
        self, name: str, protocol: str, promises: str, processes: StoreProcesses, addresses: list[str]
    ) -> None:
        self.name = name
        self._protocol = protocol
        self._promises = promises
        self._processes = processes
        self.addresses = addresses

    def measure(self, plan: Plan) -> PeerResult:
        """Run one measurement in a separate load process. Raises Unavailable if it exits."""
        task = PeerTask(protocol=self._protocol, addresses=self.addresses, plan=plan)
        command = [sys.executable, "-m", "zkv.lab.bench.peers.load_worker", msgspec.json.encode(task).decode()]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, bufsize=1) as process:
            try:
                return self._measured(process, plan)
            finally:
                process.kill()

    def _measured(self, process: subprocess.Popen[str], plan: Plan) -> PeerResult:
        assert process.stdin is not None
        assert process.stdout is not None
        if process.stdout.readline().strip() != "ready":
            raise Unavailable(f"the load process of {self.name} exited without a result")
        begin = time.perf_counter() + plan.warmup
        process.stdin.write(f"[{begin},{begin + plan.seconds}]\n")
        time.sleep(plan.warmup)
        before, at = self._processes.cpu_s(), time.perf_counter()
        time.sleep(plan.seconds)
        cpu = (self._processes.cpu_s() - before) / (time.perf_counter() - at)
        line = process.stdout.readline()
        if not line:
            raise Unavailable(f"the load process of {self.name} exited without a result")
        outcome = msgspec.json.decode(line, type=Outcome)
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
            promises=self._promises,
        )


def cpu_s_of(pid: int) -> float:
    """Return the CPU seconds of a process with all its threads, from /proc."""
    after_name = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(after_name[11]) + int(after_name[12])) / os.sysconf("SC_CLK_TCK")
