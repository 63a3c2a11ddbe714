"""Metrics of the process, its sockets and its disk, for `zkv status` and `zkv bench`."""

import os
import resource
import sys
import time
from pathlib import Path

from zkv import __version__
from zkv.core.cluster_clock import Reading
from zkv.net.clock import now_ms
from zkv.net.keys import PROCESS_KEYS
from zkv.net.machine import machine_id
from zkv.net.send_buffer import ClientSendBuffers
from zkv.server.logs import dropped_log_lines
from zkv.server.store import Store
from zkv.storage.disk_reserve import Pressure
from zkv.storage.salvage import last_finding_s

_RATE_INTERVAL_MS = 1_000
_PAGE_BYTES = os.sysconf("SC_PAGE_SIZE")
_STATM = Path("/proc/self/statm")
_MAXRSS_BYTES = 1 if sys.platform == "darwin" else 1024


class NodeMetrics:
    """Metrics of a node. Counts start with the process; rates cover the last second.

    - `received`, `answered`: messages on the socket for clients and peers. Summed over all nodes, each message between
      clients and nodes, and between nodes, is counted once.
    - `bad_frames`: frames that could not be decoded.
    - `unread_bytes`: replies that their clients have not read.
    - `unread_dropped`: replies dropped because the send buffer of their client was full.
    """

    def __init__(self, store: Store, receivers: ClientSendBuffers) -> None:
        self.bad_frames = 0
        self.received = 0
        self.received_bytes = 0
        self.answered = 0
        self.answered_bytes = 0
        self.restarts = 0  # earlier starts with this data directory
        self._began_s = time.monotonic()
        self._store = store
        self._finding_s = last_finding_s(store.data_dir.path)  # a node restarts after it has recorded a finding
        self._receivers = receivers
        self._rates_at_ms = 0
        self._last_counts = (0, 0)
        self._rates = (0, 0)

    def update(self, now_ms: int, reads: int, writes: int) -> None:
        """Compute the rates once a second. `reads` and `writes` count since the start of the process."""
        elapsed_ms = now_ms - self._rates_at_ms
        if elapsed_ms < _RATE_INTERVAL_MS:
            return
        self._rates = (
            round((reads - self._last_counts[0]) * 1000 / elapsed_ms),
            round((writes - self._last_counts[1]) * 1000 / elapsed_ms),
        )
        self._rates_at_ms, self._last_counts = now_ms, (reads, writes)

    def figures(self) -> dict[str, int | float | str]:
        """Return all metrics by name."""
        gauges = process_gauges(self._store, self._began_s, self.restarts)
        if self._store.unrepaired:
            gauges["damage_age_s"] = 0
        elif self._finding_s is not None:
            gauges["damage_age_s"] = int(abs(time.time() - self._finding_s))
        return gauges | {
            "damage_found": self._store.damage_found + bool(self._store.unrepaired),
            "kept_log_bytes": self._store.kept.files.size_bytes,
            "log_bytes": self._store.log.size_bytes,
            "engine_bytes": self._store.engine.size_bytes(),
            "block_cache_bytes": self._store.cache_bytes,
            "block_cache_used_bytes": self._store.disk_engine.cached_bytes(),
            "compaction_backlog_bytes": self._store.space.backlog.size,
            "uncompacted_files": self._store.space.backlog.flushed_files,
            "compactions_lag": self._store.engine.compactions_lag,
            "flushes": self._store.flushes,
            "flushed_bytes": self._store.log.position,
            "disk_low": self._store.full or self._store.space.pressure is Pressure.LOW,
            "disk_reserve_bytes": self._store.space.reserve_bytes,
            "bad_frames": self.bad_frames,
            "received": self.received,
            "received_bytes": self.received_bytes,
            "answered": self.answered,
            "answered_bytes": self.answered_bytes,
            "unread_bytes": self._receivers.bytes,
            "unread_dropped": self._receivers.dropped,
            "reads_per_s": self._rates[0],
            "writes_per_s": self._rates[1],
        }


def process_gauges(store: Store, began_s: float, restarts: int) -> dict[str, int | float | str]:
    """Return the metrics that nodes and coordinators both have. `began_s` is the start, on the monotonic clock."""
    return {
        "pid": os.getpid(),
        "version": __version__,
        "key_ids": PROCESS_KEYS.key_ids(),
        "memory_bytes": memory_bytes(),
        "cpu_s": time.process_time(),  # of all threads
        "disk_free_bytes": store.data_dir.free_bytes(),
        "disk_total_bytes": store.data_dir.total_bytes(),
        "disk_full": store.full,
        "flush_wait_ms": store.flush_wait_ms(now_ms()),
        "uptime_s": round(time.monotonic() - began_s),
        "restarts": restarts,
        "dropped_log_lines": dropped_log_lines(),
    }


def clock_metric(process: str) -> dict[str, object]:
    """Return the metric `clock` of this process, which has this name."""
    return {"clock": Reading(process, machine_id(), time.time())._asdict()}


def memory_bytes() -> int:
    """Return the resident memory of this process, or its maximum so far if the current value cannot be read."""
    try:
        return int(_STATM.read_text().split()[1]) * _PAGE_BYTES
    except OSError:  # not Linux, or no free file descriptor: a status request must not end the process
        return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * _MAXRSS_BYTES
