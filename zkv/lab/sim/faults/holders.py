"""The read caches of simulated clients: their tiny limits, and faults of the clients that hold their grants."""

from collections.abc import Callable, Sequence
from dataclasses import replace
from random import Random
from typing import Final

from zkv.lab.sim.environment.network import Cut, both_ways
from zkv.lab.sim.environment.world import MS, SECOND
from zkv.lab.sim.faults.cluster_changes import RANGE_CHANGE_FAULTS
from zkv.lab.sim.faults.injector import FaultInjector
from zkv.lab.sim.faults.swarm import READ_CACHE, TIMED_FAULTS, Swarm
from zkv.lab.sim.plan import Plan
from zkv.lab.sim.processes.client import SimClient
from zkv.lab.sim.processes.cluster import Cluster

HOLDER_FAULTS: Final = ("pause holder", "kill holder", "cut holder", "delay holder")
_CAPACITIES: Final = (2_000, 5_000, 50_000, 50_000)  # in bytes; the smallest cache holds five rows
_LIMITS: Final = {
    "CACHE_BYPASS_MS": (0, 0, 300),
    "CACHE_BYPASSED_KEYS_MAX": (2, 100),
    "CACHE_IDLE_MS": (200, 2_000),
    "zkv.core.node.grants.shard_grants._CLOSED_MS": (600, 2_000),
    "GRANTS_PER_HOLDER_MAX": (3, 1_000, 1_000),
    "HOLDERS_PER_SHARD_MAX": (2, 64, 64),
}
# The share of the seeds of `Plan.cache` that keep a kind which they have drawn. These kinds take long, or leave the
# cluster without leaders, so that the caches are empty.
_KEPT: Final = {
    **dict.fromkeys(("queue", "changefeeds", "pages", "lost map", "coordinator disk", "creation", "full disk"), 0.0),
    **dict.fromkeys(("kill all", "lost disk", "bad disk", "failed flush", "leave", "join", "quota"), 0.15),
    **dict.fromkeys(("transactions", "expiry", "large values", "slow disk", "coordinator"), 0.35),
    **dict.fromkeys(("kill", "pause", "stop", "isolate", "split", "clock leap", "loss", "ploys"), 0.6),
}


def with_caches(rng: Callable[[str], Random], swarm: Swarm, plan: Plan) -> Swarm:
    """Return the swarm with the faults and tiny limits for read caches, or unchanged if the run has no caches.

    Gateways always have caches. With `plan.cache`, faults that would keep the caches empty are often left out.
    """
    if READ_CACHE in plan.without or not (plan.cache or plan.gateways or READ_CACHE in swarm.kinds):
        return swarm
    possible = () if plan.gateways else (*HOLDER_FAULTS, *(RANGE_CHANGE_FAULTS if plan.cache else ()))
    drawn = [kind for kind in possible if rng(f"swarm {kind}").random() < 0.5 or kind in plan.include]
    slow = [kind for kind, share in _KEPT.items() if plan.cache and rng(f"keep {kind}").random() >= share]
    left_out = [*plan.without, *[kind for kind in slow if kind not in plan.include]]
    kinds = tuple(kind for kind in dict.fromkeys((*swarm.kinds, READ_CACHE, *drawn)) if kind not in left_out)
    every_us = {
        kind: int(rng(f"pace {kind}").choice([0.7, 2] if kind in HOLDER_FAULTS else [2, 6]) * SECOND)
        for kind in possible
    }
    if plan.cache:
        every_us |= {kind: max(swarm.every_us[kind], SECOND) for kind in TIMED_FAULTS}
    sizes = rng("cache limits")
    limits = {name: sizes.choice(values) for name, values in _LIMITS.items()}
    weather = swarm.weather if "loss" in kinds else replace(swarm.weather, loss=0.0)
    return replace(
        swarm, kinds=kinds, weather=weather, limits=swarm.limits | limits, every_us=swarm.every_us | every_us
    )


def draw_capacity(rng: Random, swarm: Swarm) -> int:
    """Draw the size of a client's read cache in bytes. It is 0 if the run has no caches."""
    return rng.choice(_CAPACITIES) if READ_CACHE in swarm.kinds else 0


class HolderFaults:
    """Pauses, kills, cuts off and delays clients that hold grants for their read caches.

    The load of a paused client still reads its cache, as the threads of a program do while its I/O thread waits.
    """

    def __init__(self, cluster: Cluster, injector: FaultInjector, clients: Sequence[SimClient]) -> None:
        self._cluster = cluster
        self._injector = injector
        self._clients = clients
        for kind, inject in zip(HOLDER_FAULTS, (self._pause, self._kill, self._cut, self._delay), strict=True):
            injector.add(kind, inject)

    def stop(self) -> None:
        """Resume all paused clients, at the end of the faults."""
        for client in self._clients:
            client.resume()

    def _pause(self, rng: Random) -> str:
        client = rng.choice(self._clients)
        if client.paused:
            return ""
        client.pause()
        return f"{client.name} {self._injector.undo_later(2_000, client.resume)}"

    def _kill(self, rng: Random) -> str:
        client = rng.choice(self._clients)
        client.crash()
        return client.name

    def _cut(self, rng: Random) -> str:
        """Cut a client off from the nodes: both ways, or so that only invalidations or only releases are lost."""
        name, network = rng.choice(self._clients).name, self._cluster.network
        nodes = [node.name for node in self._cluster.nodes]
        ways = {
            "both ways": both_ways(name, nodes),
            "receives nothing": [(node, name) for node in nodes],
            "sends nothing": [(name, node) for node in nodes],
        }
        way = rng.choice([*ways])
        how: Cut = "hold" if rng.random() < 0.5 else "drop"
        network.cut(ways[way], how)
        return f"{name} {way} ({how}) {self._injector.undo_later(2_000, lambda: network.repair(ways[way]))}"

    def _delay(self, rng: Random) -> str:
        """Delay the replies of all nodes, so that a part of each lease has passed when it arrives."""
        name, network = rng.choice(self._clients).name, self._cluster.network
        extra_ms = rng.choice([50, 250, 600])

        def slow(extra_us: int) -> None:
            for node in self._cluster.nodes:
                network.slow(node.name, name, extra_us)

        slow(extra_ms * MS)
        return f"{name} by {extra_ms} ms {self._injector.undo_later(3_000, lambda: slow(0))}"
