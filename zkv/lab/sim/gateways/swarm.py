"""Draws the loads, faults and tiny limits of a seed with gateways."""

from collections.abc import Callable
from dataclasses import replace
from random import Random
from typing import Final

from zkv.lab.loads.kinds import LOADS
from zkv.lab.sim.environment.world import SECOND
from zkv.lab.sim.faults.swarm import CONDITIONS, TIMED_FAULTS, Swarm, draw_parts

GATEWAY_FAULTS: Final = ("kill gateway", "pause gateway", "stop gateway")
_CLIENT_LOADS: Final = tuple(name for name in LOADS if name != "resharding")
_CALM_SHARE: Final = 0.5  # the share of the seeds without faults of nodes or links, so that more commands succeed
_CONDITIONS: Final = ("squeeze", "loss", "doubles", "reorder", "doze", "parts")
# Runs with gateways omit these kinds. The conditions outside `_CONDITIONS` are loads of the native client. Clock jumps
# let rows expire early, which no gateway can prevent.
_UNUSED: Final = ("clock jump", "clock leap", "creation", *(kind for kind in CONDITIONS if kind not in _CONDITIONS))

# Only these limits of the core are lowered. The others would refuse a transaction of a gateway for ever.
_SQUEEZED: Final = (
    "APPEND_BYTES_MAX",
    "LOG_CACHE_BYTES_PER_NODE_MAX",
    "SNAPSHOT_CHUNK_BYTES",
    "SESSIONS_PER_SHARD_MAX",
    "CLIENT_ID_MS",
)
_REDIS, _STORE = "zkv.gateway.redis.protocol.limits.", "zkv.documents.store.layout.limits."
_ALWAYS: Final[dict[str, tuple[int, ...]]] = {
    _REDIS + "PAGE_BYTES": (30, 100, 300),
    _REDIS + "SWEEP_INTERVAL_S": (3,),
    _REDIS + "RENAMED_PAGES_S": (3,),
    _REDIS + "COUNTED_ROWS_MAX": (0,),
    _REDIS + "RENAME_COPIED_BYTES": (0, 300),
    _REDIS + "SCANNED_WHOLE_ITEMS": (0,),
    _REDIS + "HELD_S": (1, 5),
    _STORE + "BUILD_LEASE_MS": (20, 2_000),
    _STORE + "LEASE_MS": (2_000, 6_000),
    "zkv.gateway.mongo.limits.HOUSEKEEPING_S": (1, 4),
}
_SOMETIMES: Final[dict[str, tuple[int, ...]]] = {
    _REDIS + "BRIEF_S": (0,),
    _REDIS + "BRIEF_STEPS": (1,),
    _REDIS + "PAGES_AHEAD": (1, 2),
    _REDIS + "DELETED_STRINGS_MIN": (1,),
    _REDIS + "RESTARTS_MAX": (0, 1),
    "zkv.limits.COUNTED_ROWS": (5, 20),
    _REDIS + "SEPARATOR_BYTES": (1, 3),
    _REDIS + "DELETED_PAGES_MAX": (1, 3),
    _REDIS + "PIECE_BYTES": (32, 80),
    _REDIS + "LOADED_STRINGS_BYTES": (0, 20),
    _REDIS + "CACHE_BYTES": (1_000, 5_000),
    _REDIS + "LOAD_ROWS_MAX": (1, 3),
    _REDIS + "SCAN_ROWS_MAX": (1, 3),
    _REDIS + "SHORTCUT_COMMANDS_MIN": (1,),
    _REDIS + "READ_CONFLICTS_MAX": (1,),
    _REDIS + "FLUSH_CONFLICTS_MAX": (1,),
    _REDIS + "MESSAGE_BYTES_MAX": (60,),
    _REDIS + "GATEWAY_TTL_S": (3,),
    _REDIS + "COMMANDS_OF_KEY_MAX": (2,),
    _REDIS + "PIPELINE_COMMANDS_MAX": (2,),
    _REDIS + "SHORTCUT_COMMANDS_MAX": (1, 2),
    _REDIS + "FLUSH_ROWS_MAX": (1, 4),
    _REDIS + "SWEEP_ROWS_MAX": (2,),
    _REDIS + "MESSAGE_ROW_BYTES": (20,),
    _REDIS + "RETURNED_ELEMENTS_MAX": (1, 2),
    _REDIS + "RELEASED_FIELDS_MAX": (1, 2),
    _STORE + "PAGE_ROWS": (2, 5),
    _STORE + "FIRST_PAGE_ROWS": (1, 3),
    _STORE + "MERGE_PAGE_ROWS": (1, 2),
    _STORE + "MOMENT_ROWS": (2, 5),
    _STORE + "MOMENT_ATTEMPTS": (1, 2),
    _STORE + "READ_ROWS": (2, 5),
    _STORE + "MODIFY_PAGE_ROWS": (2, 3),
    _STORE + "WRITE_OPERATIONS": (20, 40),
    _STORE + "BATCHED_STATEMENTS": (1, 2),
    _STORE + "QUEUE_WRITES": (2,),
    _STORE + "BUILD_CONFLICTS": (1,),
    _STORE + "BUILD_PAGE_ROWS": (1, 3),
    _STORE + "CELL_ROWS": (1, 3),
    _STORE + "EVICTED_ROWS": (1, 2),
    _STORE + "GARBAGE_PAGE_ROWS": (1,),
    _STORE + "DROP_REQUESTS": (1,),
    _STORE + "ROW_BYTES": (200, 400),
    _STORE + "PIECES_AT_ONCE": (1, 2),
    _STORE + "CACHED_DOCUMENT_BYTES": (1_000,),
    _STORE + "SESSION_OUTCOMES": (1, 2),
    _STORE + "CACHED_LOOKUPS": (2,),
    _STORE + "CACHED_SESSIONS": (1, 3),
    "zkv.documents.limits.SLICE_STEPS": (1, 8),
    "zkv.documents.limits.SPILL_BYTES": (1, 5_000),
    "zkv.documents.limits.SPILL_CHUNK_BYTES": (1, 2_000),
    "zkv.documents.limits.JOIN_VALUES": (1, 3),
}


def draw_limits(rng: Random, share: float) -> dict[str, int]:
    """Draw tiny pages and short intervals for the gateways. `share` is the probability of each optional tiny limit."""
    limits = {name: rng.choice(values) for name, values in _ALWAYS.items()}
    limits |= {name: rng.choice(values) for name, values in _SOMETIMES.items() if rng.random() < share}
    rows = limits.get(_STORE + "FIRST_PAGE_ROWS")  # the trial of a plan is about a first page
    return limits if rows is None else limits | {_STORE + "TRIAL_ROWS": rows}


def with_gateways(
    rng: Callable[[str], Random], swarm: Swarm, without: tuple[str, ...], include: tuple[str, ...]
) -> Swarm:
    """Return the swarm for a run with gateways: it adds two loads, faults of gateways, and tiny limits.

    Loads in `include` replace those that the seed draws. Clock jumps and the native client's loads are removed, and
    half of the seeds also lose the faults of nodes and links.
    """
    loads = [name for name in _CLIENT_LOADS if name in include] or rng("gateway loads").sample(_CLIENT_LOADS, 2)
    drawn = [kind for kind in (*GATEWAY_FAULTS, "resharding") if rng(f"swarm {kind}").random() < 0.6 or kind in include]
    calm = (*TIMED_FAULTS, "squeeze", "loss") if rng("calm cluster").random() < _CALM_SHARE else ()
    others = [kind for kind in swarm.kinds if kind in include or kind not in calm]
    kinds = tuple(kind for kind in (*others, *drawn, *loads) if kind not in (*without, *_UNUSED))
    every_us = {kind: rng(f"pace {kind}").choice([1, 3, 8]) * SECOND for kind in GATEWAY_FAULTS}
    sizes = rng("gateway limits")
    limits = draw_limits(sizes, 0.5)
    limits |= {"SPLIT_BYTES_MIN": 1_000, _REDIS + "CUT_INTERVAL_S": 2}
    if "redis elements" in loads:
        limits |= {_REDIS + "MEMBER_BYTES_MAX": 400, _REDIS + "PIECE_BYTES": sizes.choice((80, 200))}
        limits |= {_REDIS + "LOADED_STRINGS_BYTES": sizes.choice((0, 0, 600))}
    limits |= draw_parts(rng, kinds, (4, 6))  # the description of a write and its document share a part
    return replace(
        swarm,
        kinds=kinds,
        weather=swarm.weather if "loss" in kinds else replace(swarm.weather, loss=0.0),
        drift=min(swarm.drift, 0.0001),
        limits={name: swarm.limits[name] for name in _SQUEEZED if name in swarm.limits and "squeeze" in kinds} | limits,
        every_us=swarm.every_us | every_us,
    )
