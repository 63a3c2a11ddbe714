"""Plots the throughput and latency of a run over time, with the faults marked."""

import math
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from zkv.lab.chaos import history_stats
from zkv.lab.chaos.event_log import FaultInterval
from zkv.testing.checkers.history import Call

if TYPE_CHECKING:
    from matplotlib.axes import Axes

_BINS = 400
_BIN_S_MIN = 0.25
_PERCENTILES = ((0.5, "p50", "tab:green"), (0.99, "p99", "tab:orange"), (1.0, "slowest", "tab:red"))


def draw(calls: Sequence[Call], intervals: Sequence[FaultInterval], began_ns: int, title: str, path: Path) -> None:
    """Plot the throughput and latency of the calls over time, with a bar for each fault, to the PNG file `path`."""
    import matplotlib  # takes a second to load, and is used only here

    matplotlib.use("Agg")
    from matplotlib import pyplot

    ended = [call for call in calls if call.completed_ns is not None and call.client != history_stats.FINAL]
    seconds = max((_seconds(call.completed_ns or 0, began_ns) for call in ended), default=1.0)
    width_s = max(_BIN_S_MIN, seconds / _BINS)
    figure, (rates, latencies, faults) = pyplot.subplots(
        3, 1, sharex=True, figsize=(16, 10), height_ratios=(3, 3, 2), layout="constrained"
    )
    figure.suptitle(title)
    _draw_rates(rates, ended, began_ns, seconds, width_s)
    _draw_latencies(latencies, ended, began_ns, width_s)
    _draw_faults(faults, (rates, latencies), intervals, began_ns)
    figure.savefig(path, dpi=80)
    pyplot.close(figure)


def _seconds(moment_ns: int, began_ns: int) -> float:
    return (moment_ns - began_ns) / 1e9


def _draw_rates(axes: "Axes", ended: Sequence[Call], began_ns: int, seconds: float, width_s: float) -> None:
    edges = [number * width_s for number in range(int(seconds / width_s) + 2)]
    kinds = {
        "successful writes": [
            call for call in ended if history_stats.is_write(call) and history_stats.was_answered(call)
        ],
        "successful reads": [call for call in ended if not history_stats.is_write(call) and call.effect == "done"],
        "failed operations": [call for call in ended if not history_stats.was_answered(call)],
    }
    for (name, calls), colour in zip(kinds.items(), ("tab:blue", "tab:cyan", "tab:red"), strict=True):
        counts = [0.0] * len(edges)
        for call in calls:
            counts[int(_seconds(call.completed_ns or 0, began_ns) / width_s)] += 1 / width_s
        axes.step(edges, counts, where="post", label=name, color=colour, linewidth=1)
    axes.set_ylabel("operations per second")
    axes.legend(loc="upper right")
    axes.set_ylim(bottom=0)


def _draw_latencies(axes: "Axes", ended: Sequence[Call], began_ns: int, width_s: float) -> None:
    bins: dict[int, list[float]] = {}
    for call in ended:
        if history_stats.was_answered(call):
            completed_ns = call.completed_ns or 0
            index = int(_seconds(completed_ns, began_ns) / width_s)
            bins.setdefault(index, []).append((completed_ns - call.invoked_ns) / 1e6)
    indexes = range(max(bins, default=0) + 1)
    moments = [index * width_s for index in indexes]
    for share, name, colour in _PERCENTILES:
        values = [_percentile(bins[index], share) if index in bins else math.nan for index in indexes]
        axes.plot(moments, values, ".-", label=name, color=colour, linewidth=1, markersize=3)
    axes.set_yscale("log")
    axes.set_ylabel("latency, ms")
    axes.legend(loc="upper right")


def _percentile(values: list[float], share: float) -> float:
    return sorted(values)[min(len(values) - 1, int(len(values) * share))]


def _draw_faults(axes: "Axes", others: Sequence["Axes"], intervals: Sequence[FaultInterval], began_ns: int) -> None:
    """A bar for each fault, paler while the cluster recovers, and a shaded area in the other axes."""
    kinds = sorted({interval.kind for interval in intervals})
    for interval in intervals:
        row = kinds.index(interval.kind)
        colour = f"C{row % 10}"
        begun, whole = _seconds(interval.begun_ns, began_ns), _seconds(interval.end_ns, began_ns)
        undone = _seconds(interval.undone_ns, began_ns) if interval.undone_ns else whole
        axes.barh(row, undone - begun, left=begun, color=colour)
        axes.barh(row, whole - undone, left=undone, color=colour, alpha=0.4)
        for other in others:
            other.axvspan(begun, undone, color=colour, alpha=0.15, linewidth=0)
    axes.set_yticks(range(len(kinds)), kinds)
    axes.set_xlabel("seconds")
    axes.grid(axis="x", alpha=0.3)
