"""Builds the statistics that a node reports."""

from zkv.core.latency_histogram import RecentLatencies
from zkv.core.prometheus import FIELDS


def node(rows: int = 1) -> dict[str, object]:
    latencies = RecentLatencies()
    latencies.total.add(0.001, 3)
    latencies.total.add(1_000.0)
    return dict.fromkeys([field.key for field in FIELDS], 7) | {
        "role": "node",
        "disk_full": False,
        "disk_low": False,
        "shards": {"1": {"role": "leader", "rows": rows}, "2": {"role": "follower", "rows": rows}},
        "latencies": dict.fromkeys(("read", "write", "flush", "loop_delay"), latencies.summary()),
        "round_trips": {"node2": latencies.summary()},
    }
