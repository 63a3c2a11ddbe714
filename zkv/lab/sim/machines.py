"""Machines that simulated nodes share, so that their leaders gather. Other programs use the cores from time to time."""

from random import Random
from typing import Final

from zkv.core.node.stats.cpu_reporter import CpuTimes
from zkv.lab.sim.environment.world import SECOND, World
from zkv.lab.sim.plan import Plan
from zkv.lab.sim.processes.node import SimNode

KIND: Final = "shared machines"
_SHARE: Final = 0.4  # the share of the elastic seeds whose nodes share machines
_BUSY_CORES, _IDLE_CORES = 0.3, 0.01  # the cores that a node uses with and without requests


class SharedMachines:
    """Puts the nodes on one or two machines, and simulates the CPU times that they read.

    `limits` has lower limits for the run, so that leaders gather and spread again within its short time.
    """

    def __init__(self, world: World, rng: Random) -> None:
        self.limits = {
            "GATHER_REQUESTS": 2,
            "GATHER_AFTER_MS": rng.choice([250, 1_000]),
            "GATHER_HOLD_MS": rng.choice([1_500, 8_000]),
            "IDLE_CPU_REPORT_MS": 2_000,
        }
        self._world = world
        self._rng = rng
        self._cores = rng.choice([2.0, 4.0])
        self._period_s = rng.choice([1.0, 3.0])  # other programs use all cores for so long, and then none
        self._second_share = rng.choice([0.0, 0.3])
        self._machine_of: dict[str, int] = {}
        self._used: dict[str, tuple[float, int, float]] = {}  # at the last reading: time, requests, CPU seconds

    def add(self, node: SimNode) -> None:
        """Put the node on a random one of the machines, and let it read that machine's simulated CPU times."""
        self._machine_of[node.name] = int(self._rng.random() < self._second_share)
        node.cpu_times = lambda: self._times(node)

    def machine_of(self, name: str) -> int | None:
        """Return the number of the node's machine, 0 or 1, or None for a node that was not added."""
        return self._machine_of.get(name)

    def _times(self, node: SimNode) -> CpuTimes:
        now_s, machine, requests = self._world.now_us / SECOND, self._machine_of[node.name], node.node.requests_served()
        read_s, served, used_s = self._used.get(node.name, (now_s, 0, 0.0))
        used_s += (now_s - read_s) * (_BUSY_CORES if requests != served else _IDLE_CORES)
        self._used[node.name] = (now_s, requests, used_s)
        cycles, rest_s = divmod(now_s, 2 * self._period_s)
        others_s = self._cores * (cycles * self._period_s + min(rest_s, self._period_s))
        nodes_s = sum(used[2] for name, used in self._used.items() if self._machine_of[name] == machine)
        return CpuTimes(machine, self._cores, others_s + nodes_s, used_s, 0.0)


def draw_machines(world: World, plan: Plan) -> SharedMachines | None:
    """Return the machines that the nodes of this seed share, or None if each node has its own.

    Only elastic runs share machines, because leaders gather only while the balancer is on.
    """
    rng = world.rng(KIND)
    is_shared = rng.random() < _SHARE or KIND in plan.include
    return SharedMachines(world, rng) if is_shared and plan.elastic and KIND not in plan.without else None
