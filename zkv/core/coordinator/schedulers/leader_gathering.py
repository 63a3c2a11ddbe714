"""Decides when the nodes of one machine put all their leaders on one of them, the home (rule 59).

Nodes that compete for cores serve more requests with one leading node, because it has larger batches. They compete if
they are under load and can get less than a core each. With _CORES_MAX or more cores together, several leading nodes are
faster than one.

Gathering changes the CPU use that caused it. To avoid oscillation, it ends only at wider thresholds than it began, and
only after limits.GATHER_HOLD_MS. That time doubles whenever gathering ends under load. Nothing is stored: a new
coordinator decides again, and chooses the node that leads most.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Final, TypeAlias

from zkv import limits
from zkv.core.coordinator.state.state import CoordinatorState
from zkv.core.protocol.gathering import CpuReport
from zkv.core.protocol.settings import GATHERS
from zkv.ids import NodeId

EVERY_MS: Final = 250
_CORES_MAX: Final = 2.5
_CORES_MARGIN: Final = 0.5  # so many more cores end the competition
_LOAD_CORES: Final = 0.2  # nodes that together use or wait for less are not under load
_LOAD_KEPT: Final = 0.5  # gathered leaders stay gathered at this share of the thresholds of load
_PAUSE_WEIGHT: Final = 4  # time without competition cancels a quarter as much time with it, so that bursts add up
_REPORTS_MISSED_MAX: Final = 3

Homes: TypeAlias = Mapping[NodeId, frozenset[NodeId]]  # each home, with the other nodes of its machine
NO_NODES: Final[frozenset[NodeId]] = frozenset()


def barred_leaders(homes: Homes, voters: Iterable[NodeId]) -> frozenset[NodeId]:
    """Return the nodes that must not lead a shard with these voters, because their home is a voter and can lead it."""
    return NO_NODES.union(*[homes[voter] for voter in voters if voter in homes]) if homes else NO_NODES


@dataclass(slots=True)
class _Machine:
    hold_ms: int
    pressure_ms: int = 0  # time of competition so far
    loaded_ms: int = 0  # when it was last under load
    competed_ms: int = 0
    is_gathered: bool = False
    home: NodeId | None = None
    reason: str = ""

    def observe(self, reports: list[CpuReport], passed_ms: int, now_ms: int) -> None:
        """Update whether this machine's leaders gather, from the CPU reports of its nodes, the newest last."""
        used, requests = sum([one.used for one in reports]), sum([one.requests for one in reports])
        waiting = sum([one.waiting for one in reports])  # within an addition, mypyc would take it for an int
        demand, newest = used + waiting, reports[-1]
        available = min(used + newest.free, newest.cores)
        part, margin = (_LOAD_KEPT, _CORES_MARGIN) if self.is_gathered else (1.0, 0.0)
        is_loaded = requests >= part * limits.GATHER_REQUESTS and demand >= part * _LOAD_CORES
        competes = is_loaded and len(reports) > 1 and available < min(len(reports), _CORES_MAX) + margin
        self.pressure_ms = max(0, self.pressure_ms + (passed_ms if competes else -passed_ms // _PAUSE_WEIGHT))
        if is_loaded:
            self.loaded_ms = now_ms
        if competes:
            self.competed_ms = now_ms
            self.reason = f"{len(reports)} nodes had {available:.1f} cores for {requests:,} requests/s"
        if not self.is_gathered:
            self.is_gathered = self.pressure_ms >= limits.GATHER_AFTER_MS
        elif now_ms - self.competed_ms >= self.hold_ms:
            self.is_gathered, self.pressure_ms, self.hold_ms = False, 0, 2 * self.hold_ms
        if now_ms - self.loaded_ms >= limits.GATHER_HOLD_MS:
            self.is_gathered, self.pressure_ms, self.hold_ms = False, 0, limits.GATHER_HOLD_MS


class Gathering:
    """Decides from the CPU reports of the nodes on which machines leaders gather.

    `homes` is the present decision. It is replaced when it changes and never modified, so readers can compare it by
    identity.
    """

    def __init__(self, state: CoordinatorState) -> None:
        self.homes: Homes = {}
        self.slow_nodes = NO_NODES  # these cannot be homes
        self._state = state
        self._reports: dict[NodeId, tuple[int, CpuReport]] = {}  # with their times, the newest last
        self._machines: dict[int, _Machine] = {}
        self._updated_ms = self._next_ms = 0
        self._events: list[str] = []

    @property
    def is_on(self) -> bool:
        """Whether leaders may gather: gathering and balancing are on."""
        state = self._state
        return bool(state.setting(GATHERS)) and state.map.tuning.balance

    def clear(self) -> None:
        """Forget all reports and decisions."""
        self.homes = {}
        self._reports.clear()
        self._machines.clear()

    def record(self, report: CpuReport, now_ms: int) -> None:
        """Store the CPU report of a node. If a home says that it cannot lead, the next `update` decides at once."""
        self._reports.pop(report.node, None)
        if report.node in self._state.map.nodes:
            self._reports[report.node] = (now_ms, report)
        if not report.can_lead and report.node in self.homes:
            self._next_ms = 0

    def can_lead(self, node: NodeId) -> bool:
        """Return False if the node has last reported that it gives its leaders away."""
        return node not in self._reports or self._reports[node][1].can_lead

    def node_registered(self, node: NodeId) -> None:
        """If the node is a home, choose again: after a restart, it leads nothing and its replicas lag."""
        entry = self._reports.get(node) if node in self.homes else None
        machine = self._machines.get(entry[1].machine) if entry is not None else None
        if machine is not None:
            machine.home, self._next_ms = None, 0

    def update(self, now_ms: int) -> None:
        """Decide, every EVERY_MS, on which machines leaders gather, and replace `homes` if that has changed.

        The work grows with the nodes, not with the shards.
        """
        if now_ms < self._next_ms:
            return
        passed_ms = min(now_ms - self._updated_ms, 2 * EVERY_MS)
        self._updated_ms, self._next_ms = now_ms, now_ms + EVERY_MS
        by_machine = self._current_reports(now_ms) if self.is_on else {}
        shared = [key for key, reports in by_machine.items() if len(reports) > 1]
        self._machines = {key: self._machines.get(key) or _Machine(limits.GATHER_HOLD_MS) for key in shared}
        homes: dict[NodeId, frozenset[NodeId]] = {}
        for key, machine in self._machines.items():
            reports = self._serving(by_machine[key])
            machine.observe(reports or by_machine[key], passed_ms, now_ms)
            home = machine.home = self._home(machine.home, reports) if machine.is_gathered else None
            if home is not None and len(reports) > 1:
                homes[home] = frozenset([one.node for one in reports if one.node != home])
                self._events += [] if home in self.homes else [f"leaders gather on {home}: {machine.reason}"]
        if homes != self.homes:
            self._events += [f"leaders no longer gather on {home}" for home in self.homes if home not in homes]
            self.homes = homes

    def _current_reports(self, now_ms: int) -> dict[int, list[CpuReport]]:
        """Forget old reports, and return the others by machine."""
        since_ms = now_ms - _REPORTS_MISSED_MAX * limits.IDLE_CPU_REPORT_MS
        by_machine: dict[int, list[CpuReport]] = {}
        for node, (received_ms, report) in list(self._reports.items()):
            if received_ms < since_ms:
                del self._reports[node]
            else:
                by_machine.setdefault(report.machine, []).append(report)
        return by_machine

    def _serving(self, reports: list[CpuReport]) -> list[CpuReport]:
        nodes = self._state.map.nodes
        return [one for one in reports if one.node in nodes and nodes[one.node].accepts_replicas]

    def _home(self, present: NodeId | None, reports: list[CpuReport]) -> NodeId | None:
        """Return the home of a machine: `present` while it can lead, or else the able node with most leaders.

        None: no node of the machine can lead.
        """
        led = self._state.map.leader_counts
        fast = [one for one in reports if one.node not in self.slow_nodes]
        able = [(one.node == present, led[one.node], one.requests, one.node) for one in fast if one.can_lead]
        return max(able)[-1] if able else None

    def states(self) -> dict[int, bool]:
        """Return whether the leaders of each shared machine gather, also if none of its nodes can be the home now."""
        return {key: machine.is_gathered for key, machine in self._machines.items()}

    def drain_events(self) -> list[str]:
        """Return the log lines since the last call."""
        events, self._events = self._events, []
        return events

    def statistics(self) -> dict[str, list[dict[str, object]]]:
        """Return a row for each machine with gathered leaders.

        `spread_in_ms` is the time until gathering ends, unless the nodes compete for cores again.
        """
        rows: list[dict[str, object]] = []
        for machine in self._machines.values():
            if machine.home is not None and machine.home in self.homes:
                end_ms = min(machine.competed_ms + machine.hold_ms, machine.loaded_ms + limits.GATHER_HOLD_MS)
                others, left_ms = sorted(self.homes[machine.home]), end_ms - self._updated_ms
                rows.append({"home": machine.home, "others": others, "why": machine.reason, "spread_in_ms": left_ms})
        return {"gathered": rows}
