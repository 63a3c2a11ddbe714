"""The metrics, as processes with complete statuses would report them."""

import re
from collections.abc import Iterator
from typing import Any

from tools.reference.markdown import names, prose, table
from zkv.core import prometheus
from zkv.core.apps.queues.queue import QueueCounts
from zkv.core.client.cache.read_cache import ReadCache
from zkv.core.cluster_clock import Reading
from zkv.core.latency_histogram import LatencyHistogram
from zkv.core.shard.roles import RoleKind, ShardRole
from zkv.core.shardmap.messages import MapSnapshot, Partitioner, TableInfo
from zkv.core.shardmap.shard_map import ShardMap
from zkv.ids import TableId
from zkv.monitoring.cluster_state import ClusterState
from zkv.monitoring.metrics import add_cluster, add_queues
from zkv.monitoring.problem_kinds import Kind
from zkv.monitoring.process_status import CoordinatorStatus, FollowerProgress, NodeStatus
from zkv.monitoring.queues import QueueStatus
from zkv.monitoring.task_problems import TaskProblem

_HISTOGRAM: dict[str, Any] = {"buckets": [], "sum_s": 0.0}
_NODE = {field.key: 0 for field in prometheus.FIELDS} | {
    "latencies": dict.fromkeys(prometheus._LATENCIES, _HISTOGRAM),
    "damaged_shards": [],
    "background_work": {"expiry": 0},
    "round_trips": {"node2": _HISTOGRAM},
    "table_load": {"default": [0, 0, 0, 0]},
}
_LISTS: dict[str, Any] = {"nodes": [], "shards": {}, "below_replicas": [], "operators": []}
_COORDINATOR = {"role": "coordinator", "leading": True, "tables": 0, "backups": {"full": 0}, **_LISTS}
_FAMILY = re.compile(r"^# HELP (\w+) (.*)\n# TYPE \w+ (\w+)\n(.*)", re.MULTILINE)


def sections() -> dict[str, prometheus.Metrics]:
    """A sample of each metric, by the title of its section."""
    processes, cluster, whole, gateway = [prometheus.Metrics() for _ in range(4)]
    prometheus.add_statuses(processes, {"node1": _NODE})
    prometheus.add_statuses(cluster, {"coordinator": _COORDINATOR})
    add_cluster(whole, {}, _state())
    add_queues(whole, "queues", [QueueStatus("mail", 0, False, 0, QueueCounts(0, 0, 0, 0), [])], is_complete=True)
    prometheus.add_requests(gateway, "http", 0, {("GET", "200"): 0}, LatencyHistogram())
    prometheus.add_cache(gateway, ReadCache(0).statistics()._asdict())
    return {"Processes": processes, "Coordinators": cluster, "Tables and replicas": whole, "Gateways": gateway}


def _state() -> ClusterState:
    default = TableInfo(TableId(1), "default", Partitioner.HASH, 1)
    shard_map = ShardMap(MapSnapshot(1, 1, 1, (), (), (default,), (), ()))
    quotas: dict[str, dict[str, int | str]] = {"default": {"max_bytes": 1, "when_full": "refuse", "used_bytes": 0}}
    tasks = [TaskProblem(Kind.DEAD_LETTERS, "shop", "tasks:default", "ship")]
    shard_map.role = ShardRole(1, RoleKind.STANDBY)
    coordinator = CoordinatorStatus(quotas=quotas, progress=FollowerProgress(1))
    clocks = [Reading(process="node1", machine="host1", wall_s=1)]
    return ClusterState(shard_map, {"node1": NodeStatus()}, [], [], coordinator, clocks=clocks, tasks=tasks)


def paragraphs() -> Iterator[str]:
    """See `pages`."""
    yield "Metrics"
    yield (
        "A gateway serves the metrics of all processes at `/metrics`, in the format of Prometheus. A node or "
        "coordinator with `--metrics` serves its own, without those of tables and replicas. The `process` of a "
        "gateway is `gateway/NAME`."
    )
    seen: set[str] = set()
    for title, metrics in sections().items():
        families = [family for family in _FAMILY.findall(metrics.text()) if family[0] not in seen]
        seen |= {family[0] for family in families}
        rows = [
            (f"`{name}`", kind, names(re.findall(r'\b(?!le=)(\w+)="', sample)), prose(meaning))
            for name, meaning, kind, sample in families
        ]
        yield f"## {title}"
        yield table(("name", "type", "labels", "meaning"), rows)
