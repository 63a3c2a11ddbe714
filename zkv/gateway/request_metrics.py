"""Counts and latencies of the requests that this gateway has answered, by protocol."""

from collections import Counter
from typing import Final

from zkv.core.latency_histogram import LatencyHistogram

METRICS: Final[dict[str, "RequestMetrics"]] = {}  # by the name of the protocol


class RequestMetrics:
    """Counts the requests of one protocol since the start of the process, and its open connections."""

    def __init__(self) -> None:
        self.connections = 0
        self.latencies = LatencyHistogram()
        self.counts: Counter[tuple[str, str]] = Counter()  # by command and outcome

    def add(self, command: str, outcome: str, seconds: float, count: int = 1) -> None:
        """Count `count` answered requests by command and outcome, each with a latency of `seconds`.

        `command` and `outcome` must have few different values.
        """
        self.counts[command, outcome] += count
        self.latencies.add(seconds, count)


def request_metrics(protocol: str) -> RequestMetrics:
    """Return this process's metrics of a protocol, and create them at the first call."""
    return METRICS.setdefault(protocol, RequestMetrics())
