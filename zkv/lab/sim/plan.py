"""The plan of a run: its size, and what to leave out. Seed and plan determine a run completely."""

from typing import Literal

import msgspec

from zkv.errors import InvalidRequest

_CACHE_BURST_MS = 3_000
NetworkName = Literal["loopback", "zones", "regions", "thin", "far"]


class Plan(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """The size of a run, and the faults and loads that it adds or leaves out.

    A run has one or more bursts of faults under load, with a quiet period of little load between them. Leaving out
    fault kinds, single faults or clients does not change the random draws of the others.
    """

    bursts: int = 1
    burst_ms: int = 8_000
    every_ms: int = 0  # mean quiet time between the short bursts of a long burst; 0: none (zkv.lab.sim.faults.bursts)
    calm_ms: int = 0  # quiet time after each burst but the last, which is followed by the convergence check
    clients: int = 4
    quiet: bool = False  # inject no faults
    without: tuple[str, ...] = ()  # fault kinds to leave out
    include: tuple[str, ...] = ()  # fault kinds of `zkv.lab.sim.faults.swarm` to add to those that the seed draws
    skip: tuple[str, ...] = ()  # single faults to leave out: "kill 3" is the third "kill"
    without_clients: tuple[int, ...] = ()  # clients to leave out, numbered from 1
    operations: int = 0  # maximum per client; 0: no limit
    coordinators: int = 1
    # The number of gateways; with any, Redis and MongoDB clients make the load (zkv.lab.sim.gateways).
    gateways: int = 0
    elastic: bool = False  # also add, drain, replace and remove nodes (zkv.lab.sim.faults.cluster_changes)
    cache: bool = False  # all clients have read caches, and shards split and merge (zkv.lab.sim.faults.holders)
    crossed: bool = False  # several features share tables while events hit them (zkv.lab.sim.crossed)
    lone: bool = False  # callers send one request at a time, so many turns take a shortcut (`shortcut_callers`)
    twins: bool = False  # compare each node with a twin that runs only full turns (zkv.lab.sim.processes.twin)
    whims: bool = False  # also send conflicting admin commands (zkv.lab.sim.faults.conflicting_admin)
    # rounds of all availability tests at the end; 0: the seed selects the tests (zkv.lab.sim.faults.availability)
    trials: int = 0
    network: NetworkName | None = None  # the links of all hosts; None: the seed selects them (zkv.lab.sim.distance)


def for_caches(plan: Plan) -> Plan:
    """Return a copy of the plan for `zkv sim --cache`: with read caches, at most 3 clients and 3 s a burst.

    Its runs are short, so that a search covers many seeds.
    """
    return msgspec.structs.replace(
        plan, cache=True, burst_ms=min(plan.burst_ms, _CACHE_BURST_MS), clients=min(plan.clients, 3)
    )


def decode_plan(text: str) -> Plan:
    """Decode a plan written by `encode_plan`. Raises InvalidRequest."""
    try:
        return msgspec.json.decode(text, type=Plan)
    except ValueError as error:
        raise InvalidRequest(f"a plan cannot be read: {error}") from error


def encode_plan(plan: Plan) -> str:
    """Return the plan as one line of JSON, without default values."""
    return msgspec.json.encode(plan).decode()
