"""Finds nodes that are slower than the others, and the reason."""

from collections.abc import Mapping
from statistics import median
from typing import Final, NamedTuple

FACTOR: Final = 3.0  # a node is slow if it takes this many times the median of the others,
EXCESS_MS: Final = 2.0  # and this much more,
NETWORK_EXCESS_MS: Final = 10.0  # or this much for a round trip, which takes a few ms between zones
SLOW_LEADER_MS: Final = 50.0  # with this much more, its leaders leave it; see `coordinator.nodes.speeds`


class NodeSpeed(NamedTuple):
    """Recent medians of one node in ms. None: not measured."""

    loop_delay_ms: float | None  # by which its event loop is late
    flush_ms: float | None  # of a log flush
    round_trip_ms: float | None  # to the nearest node


class Slowness(NamedTuple):
    """Why a node is slow. `others_ms` is the median of the other nodes."""

    reason: str  # cpu, disk or network
    node_ms: float
    others_ms: float


# A process without CPU time also flushes and answers late, so the CPU is compared first.
_REASONS: Final = ("cpu", "disk", "network")


def find_slow_nodes(speeds: Mapping[str, NodeSpeed]) -> dict[str, Slowness]:
    """Return the nodes that are much slower than the others, each with the first reason that applies.

    A node is slow if one of its times is at least FACTOR times the median of the other nodes, plus its excess.
    """
    found: dict[str, Slowness] = {}
    for reason, index in zip(_REASONS, range(len(_REASONS)), strict=True):
        excess_ms = NETWORK_EXCESS_MS if reason == "network" else EXCESS_MS
        times = {node: ms for node, speed in speeds.items() if (ms := speed[index]) is not None}
        for node, node_ms in times.items():
            others = [ms for other, ms in times.items() if other != node]
            if node not in found and others and node_ms >= FACTOR * (others_ms := median(others)) + excess_ms:
                found[node] = Slowness(reason, node_ms, others_ms)
    return found
