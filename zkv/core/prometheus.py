"""Metrics in the text format of Prometheus, from the statuses of the processes.

Each process shows its own status, and a gateway those of all. Names have base units and end in `_total` for counters.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from itertools import accumulate
from typing import Any, Final, Literal, NamedTuple

from zkv.core.latency_histogram import BOUNDS_S, LatencyHistogram

CONTENT_TYPE: Final = "text/plain; version=0.0.4; charset=utf-8"
Status = Mapping[str, Any]
Kind = Literal["counter", "gauge", "histogram"]


class _Field(NamedTuple):
    """A number in the status of a process, and its metric."""

    key: str
    name: str
    kind: Kind
    meaning: str


FIELDS: Final = (
    _Field("uptime_s", "zkv_uptime_seconds", "gauge", "Time since the start of the process."),
    _Field("restarts", "zkv_restarts_total", "counter", "Starts with this data directory after the first."),
    _Field("cpu_s", "zkv_cpu_seconds_total", "counter", "CPU time of all threads."),
    _Field("memory_bytes", "zkv_memory_bytes", "gauge", "Resident memory."),
    _Field("dropped_log_lines", "zkv_dropped_log_lines_total", "counter", "Log lines that stderr has not taken."),
    _Field("lost_audit_events", "zkv_lost_audit_events_total", "counter", "Events that the audit log lacks."),
    _Field("failed_logins", "zkv_failed_logins_total", "counter", "Refused logins, with any protocol."),
    _Field(
        "certificate_expiry_s",
        "zkv_certificate_expiry_timestamp_seconds",
        "gauge",
        "When the first certificate in the chain of a gateway expires.",
    ),
    _Field("reads", "zkv_reads_total", "counter", "Reads that this node has served."),
    _Field("writes", "zkv_writes_total", "counter", "Writes that this node has applied as leader."),
    _Field("evicted_keys", "zkv_evicted_keys_total", "counter", "Keys that this node has evicted for quotas."),
    _Field("cache_leases", "zkv_cache_leases", "gauge", "Leases of read caches, one for each cache and shard."),
    _Field("cache_grants", "zkv_cache_grants", "gauge", "Keys that read caches may serve."),
    _Field("cache_grant_bytes", "zkv_cache_grant_bytes", "gauge", "Memory of the node's records of these keys."),
    _Field("cache_granted", "zkv_cache_grants_total", "counter", "Keys granted to read caches."),
    _Field("cache_invalidations", "zkv_cache_invalidations_total", "counter", "Keys that a cache had to release."),
    _Field("cache_waiting_writes", "zkv_cache_waiting_writes", "gauge", "Writes that wait for a read cache."),
    _Field("cache_waited_writes", "zkv_cache_waited_writes_total", "counter", "Writes that met a cached key."),
    _Field("reservations", "zkv_reservations", "gauge", "Reservations that repeated transactions hold."),
    _Field("reservations_waiting", "zkv_reservations_waiting", "gauge", "Requests that wait for a reservation."),
    _Field("reservation_bytes", "zkv_reservation_bytes", "gauge", "Memory of the records of reservations."),
    _Field("reservations_given", "zkv_reservations_total", "counter", "Requests that got a reservation."),
    _Field("reservations_denied", "zkv_reservations_denied_total", "counter", "Requests that got no reservation."),
    _Field("reservations_expired", "zkv_reservations_expired_total", "counter", "Reservations held for too long."),
    _Field(
        "reservation_refused_commits",
        "zkv_reservation_refused_commits_total",
        "counter",
        "Commits that met a reserved key.",
    ),
    _Field(
        "reservation_waited_writes", "zkv_reservation_waited_writes_total", "counter", "Writes that met a reserved key."
    ),
    _Field(
        "reservation_waited_s",
        "zkv_reservation_wait_seconds_total",
        "counter",
        "Time for which writes waited for reservations.",
    ),
    _Field("disk_free_bytes", "zkv_disk_free_bytes", "gauge", "Free space on the disk of the data directory."),
    _Field("disk_total_bytes", "zkv_disk_size_bytes", "gauge", "Size of the disk of the data directory."),
    _Field("disk_full", "zkv_disk_full", "gauge", "1 if the disk is full. A node then refuses writes."),
    _Field("disk_low", "zkv_disk_low", "gauge", "1 if the disk has little room left above the node's reserve."),
    _Field("disk_reserve_bytes", "zkv_disk_reserve_bytes", "gauge", "Free space below which the node refuses writes."),
    _Field("scrubbed_bytes", "zkv_scrubbed_bytes_total", "counter", "Bytes of rows that scrubs have read."),
    _Field("scrub_passed_s", "zkv_scrub_last_success_timestamp_seconds", "gauge", "End of the last clean scrub."),
    _Field("damage_found", "zkv_damage_found_total", "counter", "Findings of damaged rows in this data directory."),
    _Field("replicas_repaired", "zkv_replicas_repaired_total", "counter", "Damaged replicas that were repaired."),
    _Field("kept_log_bytes", "zkv_kept_log_bytes", "gauge", "Size of the log that is kept for lagging replicas."),
    _Field("catch_up_bytes", "zkv_catch_up_bytes_total", "counter", "Bytes of that log sent to lagging replicas."),
    _Field("delayed_writes", "zkv_delayed_writes_total", "counter", "Bulk writes that have waited for a lagging node."),
    _Field("log_bytes", "zkv_log_bytes", "gauge", "Size of the log."),
    _Field("engine_bytes", "zkv_engine_bytes", "gauge", "Size of the state engine."),
    _Field("block_cache_bytes", "zkv_block_cache_bytes", "gauge", "Capacity of the engine's block cache."),
    _Field("block_cache_used_bytes", "zkv_block_cache_used_bytes", "gauge", "The part in use; 0 with SQLite."),
    _Field("compaction_backlog_bytes", "zkv_compaction_backlog_bytes", "gauge", "Estimate of the bytes to compact."),
    _Field("uncompacted_files", "zkv_uncompacted_files", "gauge", "Flushed files that await their first compaction."),
    _Field("compactions_lag", "zkv_compactions_lag", "gauge", "1 if compactions do not keep up with the writes."),
    _Field("row_loads", "zkv_row_loads_total", "counter", "Times that reads or log entries were parked for the disk."),
    _Field("flushed_bytes", "zkv_log_written_bytes_total", "counter", "Bytes written to the log."),
    _Field("received", "zkv_received_messages_total", "counter", "Messages from clients and other nodes."),
    _Field("received_bytes", "zkv_received_bytes_total", "counter", "Their size."),
    _Field("answered", "zkv_sent_replies_total", "counter", "Replies to clients and other nodes."),
    _Field("answered_bytes", "zkv_sent_replies_bytes_total", "counter", "Their size."),
    _Field("bad_frames", "zkv_invalid_frames_total", "counter", "Frames that could not be decoded."),
    _Field("unread_bytes", "zkv_unread_reply_bytes", "gauge", "Replies that their clients have not read."),
    _Field("unread_dropped", "zkv_dropped_replies_total", "counter", "Replies to clients that did not read."),
)
_CACHE_FIELDS: Final = (
    _Field("hits", "zkv_gateway_cache_hits_total", "counter", "Keys that the read cache has returned."),
    _Field("misses", "zkv_gateway_cache_misses_total", "counter", "Keys that it has left to the cluster."),
    _Field("invalidations", "zkv_gateway_cache_invalidations_total", "counter", "Keys dropped for other writers."),
    _Field("keys", "zkv_gateway_cache_keys", "gauge", "Keys in the read cache."),
    _Field("size_bytes", "zkv_gateway_cache_bytes", "gauge", "Size of the read cache."),
)
_LATENCIES: Final = {
    "read": ("zkv_read_duration_seconds", "From the arrival of a read at the leader to its reply."),
    "write": ("zkv_write_duration_seconds", "From the arrival of a write at the leader to its reply."),
    "flush": ("zkv_log_flush_duration_seconds", "One write of the log to the disk."),
    "loop_delay": ("zkv_loop_delay_seconds", "How late the process handles a timer."),
}
_TABLE_LOAD: Final = {  # in the order of `ledger.Amounts`
    "zkv_table_requests_total": "Operations that clients and gateways have sent to this node.",
    "zkv_table_request_bytes_total": "Size of their requests and replies.",
    "zkv_table_request_seconds_total": "Time from the start of these requests to their replies.",
    "zkv_table_delay_seconds_total": "Time for which they have waited for the rate limits of users.",
}
_ROUND_TRIP: Final = ("zkv_round_trip_seconds", "From one node to another and back.")
_SHOWN_BOUNDS: Final = tuple(enumerate(BOUNDS_S))[1::2]  # one in each octave


class Availability(NamedTuple):
    """How many nodes are up and down, and how many shards exist, lack a leader or lack replicas."""

    nodes_up: int
    nodes_down: int
    shards: int
    without_leader: int
    below_replicas: int


class Metrics:
    """Collects samples, and returns them as text with those of each metric together, as the format demands."""

    def __init__(self, **labels: str) -> None:
        self._labels = labels  # of all samples
        self.lines: dict[str, list[str]] = {}

    def add(self, name: str, kind: Kind, meaning: str, value: float, /, **labels: str) -> None:
        """Add one sample of the metric `name`. `kind` and `meaning` give the metric's TYPE and HELP lines."""
        self._family(name, kind, meaning).append(f"{name}{_labels(labels | self._labels)} {value:.12g}")

    def add_histogram(self, name: str, meaning: str, counts: Sequence[int], sum_s: float, **labels: str) -> None:
        """Add the bucket, sum and count samples of a histogram, with one bucket for each octave.

        `counts` has the count of each bucket of a LatencyHistogram; missing counts at the end are 0.
        """
        labels |= self._labels
        lines = self._family(name, "histogram", meaning)
        below = [*accumulate([*counts, *[0] * (len(BOUNDS_S) + 1 - len(counts))])]
        lines += [
            f"{name}_bucket{_labels(labels | {'le': f'{bound:.6g}'})} {below[bucket]}"
            for bucket, bound in _SHOWN_BOUNDS
        ]
        lines.append(f"{name}_bucket{_labels(labels | {'le': '+Inf'})} {below[-1]}")
        lines.append(f"{name}_sum{_labels(labels)} {sum_s:.12g}")
        lines.append(f"{name}_count{_labels(labels)} {below[-1]}")

    def include(self, lines: Mapping[str, list[str]]) -> None:
        """Add the `lines` of another instance, without repeating HELP and TYPE."""
        for name, some in lines.items():
            self.lines.setdefault(name, some[:2]).extend(some[2:])

    def text(self) -> str:
        """Return all samples in the text format of Prometheus, grouped by metric."""
        return "\n".join([line for lines in self.lines.values() for line in lines] + [""])

    def _family(self, name: str, kind: Kind, meaning: str) -> list[str]:
        if name not in self.lines:
            self.lines[name] = [f"# HELP {name} {meaning}", f"# TYPE {name} {kind}"]
        return self.lines[name]


def add_statuses(
    metrics: Metrics, statuses: Mapping[str, Status | None], availability: Availability | None = None
) -> None:
    """Add the metrics of each process, and the cluster's counts of nodes and shards.

    `statuses` has them by process name. A process with None does not answer, and only gets `zkv_up` 0. Without
    `availability`, the counts come from the status of the leading coordinator, and are left out if there is none.
    """
    for process, status in sorted(statuses.items()):
        metrics.add(
            "zkv_up", "gauge", "1 if the process answers, or the gateway reports.", status is not None, process=process
        )
        if status is None:
            continue
        role, version = status.get("role", "node"), status.get("version", "unknown")
        meaning = "Always 1. The label has the release of the process."
        metrics.add("zkv_version_info", "gauge", meaning, 1, process=process, role=role, version=version)
        for key, name, kind, meaning in FIELDS:
            if isinstance(status.get(key), int | float):
                metrics.add(name, kind, meaning, status[key], process=process)
        if "damaged_shards" in status:
            meaning = "Replicas that wait for the repair of their rows."
            metrics.add("zkv_damaged_replicas", "gauge", meaning, len(status["damaged_shards"]), process=process)
        for key, latencies in status.get("latencies", {}).items():
            if key in _LATENCIES and "buckets" in latencies:
                metrics.add_histogram(*_LATENCIES[key], latencies["buckets"], latencies["sum_s"], process=process)
        for peer, trips in status.get("round_trips", {}).items():
            if "buckets" in trips:
                metrics.add_histogram(*_ROUND_TRIP, trips["buckets"], trips["sum_s"], process=process, peer=peer)
        for work, units in status.get("background_work", {}).items():
            meaning = "Rows and KiB that background work has read, by kind."
            metrics.add("zkv_background_work_total", "counter", meaning, units, process=process, kind=work)
        if role == "coordinator":
            _add_coordinator(metrics, process, status)
            availability = availability or _availability_of(status)
        elif role == "node":
            _add_replicas(metrics, process, status.get("shards", {}).values())
            _add_table_load(metrics, process, status.get("table_load", {}))
    if availability is not None:
        _add_availability(metrics, availability)


def add_requests(
    metrics: Metrics,
    protocol: str,
    connections: int,
    counts: Mapping[tuple[str, str], int],
    latencies: LatencyHistogram,
) -> None:
    """Add a gateway's metrics for one protocol: open connections, answered requests and their latencies.

    `counts` has the number of requests by command and outcome.
    """
    metrics.add("zkv_gateway_connections", "gauge", "Open connections.", connections, protocol=protocol)
    name, meaning = "zkv_gateway_requests_total", "Requests that this gateway has answered."
    for (command, outcome), count in sorted(counts.items()):
        metrics.add(name, "counter", meaning, count, protocol=protocol, command=command, outcome=outcome)
    name, meaning = "zkv_gateway_request_duration_seconds", "From the arrival of a request to its response."
    metrics.add_histogram(name, meaning, latencies.counts, latencies.sum_s, protocol=protocol)


def add_cache(metrics: Metrics, statistics: Status) -> None:
    """Add the metrics of a gateway's read cache. `statistics` has the fields of its CacheStatistics."""
    for field in _CACHE_FIELDS:
        metrics.add(field.name, field.kind, field.meaning, statistics[field.key])


def shards_without_leader(coordinator: Status) -> list[int]:
    """The shards whose leader or majority is not up, from the status of the leading coordinator."""
    up = {node["node"] for node in coordinator.get("nodes", ()) if node["state"] == "up"}
    leaderless = {int(shard) for shard, info in coordinator.get("shards", {}).items() if info["leader"] not in up}
    return sorted(leaderless.union(coordinator.get("without_majority", ())))


def _availability_of(coordinator: Status) -> Availability | None:
    if not coordinator.get("leading"):
        return None
    states = Counter(node["state"] for node in coordinator["nodes"])
    shards = (coordinator["shards"], shards_without_leader(coordinator), coordinator["below_replicas"])
    return Availability(states["up"], states["down"], *[len(some) for some in shards])


def _add_availability(metrics: Metrics, counts: Availability) -> None:
    for state, count in (("up", counts.nodes_up), ("down", counts.nodes_down)):
        metrics.add("zkv_nodes", "gauge", "Nodes of the cluster, by state.", count, state=state)
    figures = {
        "zkv_shards": ("Shards of all tables.", counts.shards),
        "zkv_shards_without_leader": ("Shards whose leader or majority is not up.", counts.without_leader),
        "zkv_shards_below_replicas": ("Shards with fewer live replicas than wanted.", counts.below_replicas),
    }
    for name, (meaning, value) in figures.items():
        metrics.add(name, "gauge", meaning, value)


def _add_replicas(metrics: Metrics, process: str, replicas: Iterable[Status]) -> None:
    roles = Counter(replica["role"] for replica in replicas)
    for role in ("leader", "follower"):
        meaning = "Replicas on this node, by role."
        metrics.add("zkv_replicas", "gauge", meaning, roles[role], process=process, role=role)


def _add_table_load(metrics: Metrics, process: str, tables: Mapping[str, Sequence[float]]) -> None:
    for table, sums in sorted(tables.items()):
        for (name, meaning), value in zip(_TABLE_LOAD.items(), sums, strict=False):
            metrics.add(name, "counter", meaning, value, process=process, table=table)


def _add_coordinator(metrics: Metrics, process: str, status: Status) -> None:
    """Add the metrics of a coordinator. Only the leader adds those of the cluster, since only it knows them."""
    leads = bool(status.get("leading"))
    metrics.add("zkv_coordinator_leads", "gauge", "1 if this coordinator leads.", leads, process=process)
    if not leads:
        return
    for kind, time_s in sorted(status.get("backups", {}).items()):
        meaning = "The moment that the last successful backup has saved."
        metrics.add("zkv_backup_last_success_timestamp_seconds", "gauge", meaning, time_s, kind=kind)
    figures = {
        "zkv_tables": ("Tables.", status["tables"]),
        "zkv_operators": ("Moves, splits, merges and repairs under way.", len(status["operators"])),
        "zkv_rows": ("Rows of all tables, as last counted.", sum(max(s["rows"], 0) for s in status["shards"].values())),
    }
    for name, (meaning, value) in figures.items():
        metrics.add(name, "gauge", meaning, value)


def _labels(labels: Mapping[str, str]) -> str:
    """Format the labels as `{name="value",...}` with escaped values. Return "" if there are none."""
    escaped = [
        (name, text.replace("\\", r"\\").replace('"', r"\"").replace("\n", r"\n")) for name, text in labels.items()
    ]
    return "{" + ",".join([f'{name}="{text}"' for name, text in escaped]) + "}" if escaped else ""
