"""Reports the CPU use of a node and its machine. The coordinator decides by it whether leaders gather."""

from collections.abc import Callable
from typing import Final, NamedTuple

from zkv import limits
from zkv.core.protocol.gathering import CpuReport
from zkv.ids import NodeId

SAMPLE_MS: Final = 400  # at least; samples are taken at heartbeats
_IDLE_CORES: Final = 0.05  # a node below this and without requests reports only every limits.IDLE_CPU_REPORT_MS


class CpuTimes(NamedTuple):
    """Counters in seconds, from an arbitrary start. `machine` is equal for processes that share their `cores`.

    `busy_s` is the time that all processes have run on these cores. `used_s` is the time that this process has run, and
    `waited_s` the time that it has waited for a core.
    """

    machine: int
    cores: float
    busy_s: float
    used_s: float
    waited_s: float


class CpuReporter:
    """Turns counters into rates. The process sets `read_times`; without it, or if it returns None, there is no report.

    `requests` returns the number of requests that the node has served.
    """

    def __init__(self, node: NodeId, requests: Callable[[], int], can_lead: Callable[[], bool]) -> None:
        self.read_times: Callable[[], CpuTimes | None] = lambda: None
        self._node = node
        self._requests = requests
        self._can_lead = can_lead
        self._sample: tuple[int, int, CpuTimes] | None = None  # time, requests, counters
        self._sent: CpuReport | None = None
        self._sent_ms = 0

    def registered(self) -> None:
        """Forget the last report after a registration, because the coordinator may not have it."""
        self._sent = None

    def due(self, now_ms: int) -> list[CpuReport]:
        """Return the report for this heartbeat, or [] if none is due. A change of `can_lead` is due at once."""
        before, sent, can_lead = self._sample, self._sent, self._can_lead()
        is_urgent = sent is not None and sent.can_lead != can_lead
        if before is not None and now_ms - before[0] < SAMPLE_MS and not is_urgent:
            return []
        times, requests = self.read_times(), self._requests()
        self._sample = (now_ms, requests, times) if times is not None else None
        if before is None or times is None or times.machine != before[2].machine:
            return []
        seconds, old = max(now_ms - before[0], 1) / 1_000, before[2]
        report = CpuReport(
            self._node,
            times.machine,
            times.cores,
            times.cores - _rate(times.busy_s - old.busy_s, seconds, times.cores),
            _rate(times.used_s - old.used_s, seconds, times.cores),
            _rate(times.waited_s - old.waited_s, seconds, 1.0),
            round((requests - before[1]) / seconds),
            can_lead,
        )
        is_known = sent is not None and _is_idle(sent) and _is_idle(report) and not is_urgent
        if is_known and now_ms - self._sent_ms < limits.IDLE_CPU_REPORT_MS:
            return []
        self._sent, self._sent_ms = report, now_ms
        return [report]


def _rate(counted_s: float, seconds: float, most: float) -> float:
    return min(max(counted_s / seconds, 0.0), most)


def _is_idle(report: CpuReport) -> bool:
    return not report.requests and report.used < _IDLE_CORES
