"""Keeps the request rates and latencies of the last hour. Each gateway has its own in memory, from its start on."""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from typing import NamedTuple

import msgspec

from zkv.core.client.admin import Statistics
from zkv.errors import ZkvError
from zkv.gateway.http import limits
from zkv.monitoring.process_status import LatencySummary

Answers = Mapping[str, Statistics | None]


class _Node(msgspec.Struct):
    """The part of a node's status that the history uses. `reads` and `writes` count since the node's start."""

    reads: int = 0
    writes: int = 0
    latencies: dict[str, LatencySummary] = {}


class Point(NamedTuple):
    """One sample: the cluster's mean rates since the previous sample, and the 99th percentiles of its slowest node."""

    at_s: float
    reads_per_s: float
    writes_per_s: float
    read_p99_ms: float | None
    write_p99_ms: float | None


class History:
    """The points of the last CONSOLE_HISTORY_S seconds. A time in which no node answered has no points."""

    def __init__(self) -> None:
        self._points: deque[Point] = deque()
        self._last: dict[str, _Node] = {}
        self._last_s = 0.0

    async def record(self, statuses: Callable[[], Awaitable[Answers]]) -> None:
        """Read the statuses and add a point every CONSOLE_SAMPLE_S, until cancelled. A failed read is skipped."""
        while True:
            with suppress(ZkvError):
                self.add(await statuses(), asyncio.get_running_loop().time())
            await asyncio.sleep(limits.CONSOLE_SAMPLE_S)

    def add(self, answers: Answers, now_s: float) -> None:
        """Add a point with the rates since the previous statuses, and drop the points that have become too old.

        No point is added unless some node has answered both times. A node that has restarted counts from zero.
        A point without requests has no latency, although the nodes still report an older one.
        """
        nodes = {
            name: msgspec.convert(one, _Node) for name, one in answers.items() if one and one.get("role") == "node"
        }
        pairs = [(self._last[name], node) for name, node in nodes.items() if name in self._last]
        if pairs and now_s > self._last_s:
            reads = sum([_growth(before.reads, node.reads) for before, node in pairs]) / (now_s - self._last_s)
            writes = sum([_growth(before.writes, node.writes) for before, node in pairs]) / (now_s - self._last_s)
            slowest = [
                _highest_p99_ms(nodes, name) if rate else None for name, rate in (("read", reads), ("write", writes))
            ]
            self._points.append(Point(now_s, round(reads, 1), round(writes, 1), *slowest))
        self._last, self._last_s = nodes, now_s
        while self._points and self._points[0].at_s < now_s - limits.CONSOLE_HISTORY_S:
            self._points.popleft()

    def points(self, now_s: float) -> list[Point]:
        """Return the points of the last CONSOLE_HISTORY_S, with `at_s` as a negative offset from `now_s`.

        The times are relative because the clock of a browser can differ.
        """
        recent = [one for one in self._points if one.at_s >= now_s - limits.CONSOLE_HISTORY_S]
        return [one._replace(at_s=round(one.at_s - now_s, 1)) for one in recent]


def _growth(before: int, now: int) -> int:
    return now - before if now >= before else now


def _highest_p99_ms(nodes: Mapping[str, _Node], name: str) -> float | None:
    """Returns None if no node has measured such a request in the last minute."""
    found = [node.latencies.get(name, LatencySummary()).p99_ms for node in nodes.values()]
    return max([ms for ms in found if ms is not None], default=None)
