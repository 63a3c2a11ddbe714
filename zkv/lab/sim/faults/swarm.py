"""Draws the fault kinds of a seed, and how often each occurs.

Each seed uses only some kinds. Rare combinations therefore occur, and so do runs without a kind (swarm testing: Groce
et al. 2012). Each draw has its own random generator, so a plan can leave out a kind without changing the others.
"""

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from importlib import import_module
from random import Random

from zkv import limits
from zkv.core.raft.ready import Timing
from zkv.lab.sim.environment.network import NetworkConditions
from zkv.lab.sim.environment.storage import DiskSpeed
from zkv.lab.sim.environment.world import SECOND

DEPOSED_LEADER = "deposed leader"
TIMED_FAULTS = (
    "kill",  # kill -9 or power loss; unflushed data is kept, lost or torn
    "kill all",
    "pause",  # SIGSTOP for up to nine leases
    "stop",  # a clean stop
    "isolate",  # network partitions, as are "split" and "one way"
    "split",
    "one way",
    "break",  # a broken connection
    "slow link",  # a delay of up to 0.7 s
    "slow disk",  # flushes of up to 2 s
    "full disk",
    "lost disk",  # a node returns with an empty data directory
    "bad disk",  # a flipped bit in the log, a shortened or deleted file of it, or lost state rows
    "cut file",  # a file of a log is shortened or gone, while another process lags; only if a plan includes it
    "failed flush",  # a node exits for good, and rejoins empty
    "coordinator",  # a coordinator fails
    "coordinator disk",  # a coordinator's disk is slow or full
    "lost map",  # all coordinators lose their disks
    "clock jump",
    "clock leap",
    "join",  # a new node
    "leave",  # a long absence
    "creation",  # a table is created during faults
    "ploys",  # scripted sequences against leases, votes and flushes
    DEPOSED_LEADER,  # it gets a read after its successor has acknowledged a write; only if a plan includes it
)
READ_CACHE = "read cache"
BACKUPS = "backups"
CONDITIONS = (
    "squeeze",  # very small limits
    "loss",  # lost messages; "doubles" and "reorder" duplicate and reorder them
    "doubles",
    "reorder",
    "drift",  # clock rates differ
    "doze",  # shards hibernate in each short pause
    "batches",  # this and the following kinds only change the load
    "levels",  # all levels of `w` and `r`
    "haste",  # short deadlines
    "pages",  # small pages of scans
    "transactions",
    "parts",  # transactions are sent in tiny parts
    "changefeeds",
    "expiry",  # locks, rows with a TTL, and waits
    "quota",  # a cache with a tiny quota
    "large values",  # large values are uploaded in tiny pieces
    "queue",  # workers of work queues that pause and fail
    READ_CACHE,  # clients have tiny caches, and faults of their own
    BACKUPS,  # a continuous backup; only if a plan includes it
)
FAULT_KINDS = TIMED_FAULTS + CONDITIONS
_TIMINGS = ((limits.HEARTBEAT_MS, limits.ELECTION_MS_MIN, limits.LEASE_MS), (300, 1_800, 1_500))
# The share of the seeds with only scripted Raft scenarios, which need a cluster without other faults.
_SCENARIOS_ONLY = 0.3
_FACTOR = {
    "kill all": 4,
    "lost disk": 3,
    "leave": 3,
    "bad disk": 3,
    "cut file": 0.1,
    DEPOSED_LEADER: 0.1,
    "failed flush": 3,
}  # factor on the time between faults
# Factor on the probability of a kind that impairs most other cluster-wide faults, or that tests only clients.
_RARE = {"lost map": 0.2, "queue": 0.4, "quota": 0.4, "large values": 0.4, READ_CACHE: 0.6}
_RARE |= dict.fromkeys(("cut file", DEPOSED_LEADER, BACKUPS), 0)  # only a plan includes these
# These times decide how long pieces are kept that no row names. Each is well below the wait of the final check. A
# snapshot whose close is lost keeps such pieces until it expires.
_SHORT_UPLOADS = {
    "UPLOAD_IDLE_MS": 1_000,
    "REPLACED_PIECES_MS": 0,
    "DOWNLOAD_IDLE_MS": 0,
    "zkv.core.node.read_views.read_views.KEPT_MS": 12_000,
    "zkv.core.client.read_views.read_views.RENEW_MS": 2_000,
}
# With these times, clients replace their ids and shards evict idle sessions within a run.
_SHORT_SESSIONS = {"CLIENT_ID_MS": 700, "SESSION_IDLE_MS": 4_000, "SESSIONS_KEPT_FOR_OLD_IDS_MS": 0}
_SMALL_LIMITS = {
    "APPEND_BYTES_MAX": (150, 1_000),
    "INFLIGHT_BYTES_PER_PEER_MAX": (400, 4_000),
    "UNCOMMITTED_BYTES_PER_SHARD_MAX": (2_000, 20_000),
    "LOG_CACHE_BYTES_PER_NODE_MAX": (2_000, 20_000),
    "SNAPSHOT_CHUNK_BYTES": (60, 500),
    "SESSIONS_PER_SHARD_MAX": (2, 4),
    "WINDOW_SEQUENCES": (8, 40),
    "EVICTION_SAMPLE_ROWS": (4, 16),
    "REGISTRATION_MAP_BYTES_MAX": (0, 1_000),
    "SHARDS_PER_TURN": (8, 20),
    "MAP_BYTES_PER_TURN": (1, 2_000),
    "CONNECTED_NODES_MAX": (0, 3),
    "EXPIRY_HEAP_KEYS": (10, 30),
    "EXPIRY_SCAN_ROWS": (2, 10),
    "EXPIRE_KEYS_MAX": (1, 3),
    "EXPIRE_READ_BYTES": (1, 100),
    "SCAN_TOMBSTONES": (1, 2),
    "QUEUE_HEAD_KEYS": (1, 3),
    "BEATING_SHARDS": (1,),
    "CAMPAIGNS_PER_NODE_MAX": (1, 2),
    "SIZE_SAMPLE_BYTES": (300, 1_000),
    "SMALL_SHARD_SAMPLES": (0, 4),
    "BACKGROUND_ROWS": (2, 10),
    "BACKGROUND_UNITS_PER_MS": (1, 2),
    "SCAN_STEP_BYTES": (0, 100),
    "SPARE_HINT_BYTES": (0, 100),
}


@dataclass(frozen=True, slots=True)
class Swarm:
    """The kinds of fault and the conditions that one seed has drawn.

    `weather` describes the network. `every_us` has the mean time between two faults of each kind.
    """

    kinds: tuple[str, ...]
    weather: NetworkConditions
    disk: DiskSpeed
    drift: float  # clocks run at 1 - drift to 1 + drift
    timing: Timing  # the Raft timing of every replica
    limits: dict[str, int]  # lower values, so that runs reach them: see `small_limits`
    every_us: dict[str, int]

    @property
    def clock_rate_max(self) -> float | None:
        """The highest rate of a clock relative to the simulated time, or None if clocks may jump."""
        return None if {"clock jump", "clock leap"} & set(self.kinds) else 1 + self.drift

    def describe(self) -> str:
        """Describe the network, clocks, timing and limits in one line of text."""
        weather = self.weather
        order = "in order" if weather.ordered else "reordered"
        network = f"{weather.latency_us} us + {weather.jitter_us} us, {order}"
        losses = f"{weather.loss:.0%} lost, {weather.doubled:.0%} doubled"
        reduced = ", ".join(f"{name.rpartition('.')[2]} {value}" for name, value in self.limits.items())
        reduced = reduced or "default limits"
        timing = f"heartbeats every {self.timing.heartbeat_ms} ms, hibernate after {self.timing.hibernate_after_ms} ms"
        timing += f"; flush {self.disk.flush_us} us"
        return f"network {network}, {losses}; drift {self.drift:.2%}; {timing}; {reduced}"


def draw(rng: Callable[[str], Random], without: tuple[str, ...], include: tuple[str, ...] = ()) -> Swarm:
    """Draw a seed's kinds of fault, their pace, and its network, disk, timing and limits.

    `rng` returns the random generator for a purpose. The kinds in `include` are added, and those in `without` are left
    out. Without `include`, some seeds replace all timed faults by the scripted Raft scenarios.
    """
    probability = rng("swarm").choice([0.2, 0.4, 0.7])
    kinds = tuple(
        kind
        for kind in FAULT_KINDS
        if rng(f"swarm {kind}").random() < probability * _RARE.get(kind, 1) or kind in include
    )
    every_us = {
        kind: int(rng(f"pace {kind}").choice([0.25, 0.7, 2, 5]) * SECOND * _FACTOR.get(kind, 1))
        for kind in TIMED_FAULTS
    }
    if rng("aim").random() < _SCENARIOS_ONLY and not include:
        kinds = ("ploys", *(kind for kind in kinds if kind in CONDITIONS and kind != "doze"))  # they test leases
        every_us["ploys"] = int(0.2 * SECOND)  # one scenario after the other
    if DEPOSED_LEADER in include:  # with other faults, the remaining replicas would rarely elect a successor in time
        kinds = tuple(kind for kind in kinds if kind in CONDITIONS or kind in include)
    kinds = tuple(kind for kind in kinds if kind not in without)
    squeeze = rng("squeeze")
    reduced = {name: squeeze.choice(values) for name, values in _SMALL_LIMITS.items() if squeeze.random() < 0.4}
    reduced |= _SHORT_SESSIONS if rng("sessions").random() < 0.5 else {}
    of_loads = (_SHORT_UPLOADS if "large values" in kinds else {}) | _draw_history(rng, kinds)
    return Swarm(
        kinds,
        _draw_weather(rng("weather"), kinds),
        DiskSpeed(
            flush_us=rng("disk").choice([100, 700, 5_000, 20_000]),
            aimed_checkpoints=rng("checkpoints").choice([0, 0, 0.05, 0.5]),
        ),
        # Two clocks may differ by LEASE_DRIFT_MS over LEASE_MS, 10 %.
        0.04 if "drift" in kinds else 0.0001,
        _draw_timing(rng, kinds),
        (reduced if "squeeze" in kinds else {}) | draw_parts(rng, kinds, (1, 2, 4)) | of_loads | _draw_lag(rng, kinds),
        every_us,
    )


def draw_parts(rng: Callable[[str], Random], kinds: tuple[str, ...], sizes: tuple[int, ...]) -> dict[str, int]:
    """If `kinds` has "parts", return one of `sizes` as the limit of operations per part; otherwise no limit.

    With it, even small transactions are sent to a shard in several parts.
    """
    return {"PART_OPERATIONS_MAX": rng("parts").choice(sizes)} if "parts" in kinds else {}


def _draw_lag(rng: Callable[[str], Random], kinds: tuple[str, ...]) -> dict[str, int]:
    """Draw limits with which replicas catch up from the kept log, and ordinary writes wait for them."""
    draws = rng("lag")
    if "squeeze" not in kinds or draws.random() < 0.4:
        return {}
    return {
        "LOG_CACHE_BYTES_PER_NODE_MAX": 2_000,
        "CATCH_UP_LOG_BYTES_MAX": draws.choice([30_000, 1_000_000]),
        "KEPT_LOG_FILE_BYTES": draws.choice([500, 5_000]),
        "LAG_BYTES_MAX": 1_000,
        "BULK_WRITE_BYTES": draws.choice([80, 150]),
        "BULK_WAIT_MS_MAX": draws.choice([50, 500]),
        "BULK_SPARED_MS": 500,
    }


def _draw_history(rng: Callable[[str], Random], kinds: tuple[str, ...]) -> dict[str, int]:
    """Draw limits with which the changes for a backup point need several pages, and are sometimes dropped too early."""
    if BACKUPS not in kinds:
        return {}
    draws = rng("history")
    is_short = draws.random() < 0.4 and "changefeeds" not in kinds
    return {"SCAN_PAGE_ROWS_MAX": draws.choice([20, 1_000])} | ({"KEPT_CHANGES_BYTES": 4_000} if is_short else {})


def _draw_timing(rng: Callable[[str], Random], kinds: tuple[str, ...]) -> Timing:
    """Draw the Raft timing. With the kind "doze", shards hibernate even in the short pauses between requests."""
    sleep_after_ms = rng("doze").choice([1, 200, 600]) if "doze" in kinds else limits.HIBERNATE_AFTER_MS
    return Timing(*rng("timing").choice(_TIMINGS), sleep_after_ms)


def _draw_weather(rng: Random, kinds: tuple[str, ...]) -> NetworkConditions:
    latency_us, jitter_us = rng.choice([50, 150, 1_000]), rng.choice([50, 300, 3_000])
    loss, doubled, strong = rng.choice([0.01, 0.05, 0.2]), rng.choice([0.01, 0.1]), rng.random() < 0.3
    reordered = "reorder" in kinds
    return NetworkConditions(
        latency_us=latency_us,
        jitter_us=20_000 if reordered and strong else jitter_us,
        loss=loss if "loss" in kinds else 0.0,
        doubled=doubled if "doubles" in kinds else 0.0,
        ordered=not reordered,
    )


@contextmanager
def small_limits(lower: Mapping[str, int]) -> Iterator[None]:
    """Set these module constants during the block, and restore them. A name without a module is in `zkv.limits`."""
    previous = {name: getattr(*_place_of(name)) for name in lower}
    for name, value in lower.items():
        setattr(*_place_of(name), value)
    try:
        yield
    finally:
        for name, value in previous.items():
            setattr(*_place_of(name), value)


def _place_of(limit: str) -> tuple[object, str]:
    module, _, name = limit.rpartition(".")
    return import_module(module) if module else limits, name
