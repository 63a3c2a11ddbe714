"""The metrics that need the state of the whole cluster: problems, processes, gateways, tables, queues and lag."""

from collections import Counter
from collections.abc import Mapping, Sequence

from zkv.core import prometheus
from zkv.core.prometheus import Metrics, Status
from zkv.monitoring.cluster_state import ClusterState
from zkv.monitoring.gateways import Gateway
from zkv.monitoring.problem_kinds import Kind
from zkv.monitoring.problems import find_problems
from zkv.monitoring.queues import QueueStatus
from zkv.monitoring.standby import lag_s


def add_cluster(metrics: Metrics, statuses: Mapping[str, Status | None], state: ClusterState) -> None:
    """Add the metrics of each process, of the cluster's availability and problems, of replica lag and of each table.

    This works without a leading coordinator, except for the metrics of quotas.
    """
    gateways = {f"gateway/{one.report.name}": _status_of(one) for one in state.gateways or ()}
    nodes_up = sum(state.live.state(node) == "up" for node in state.map.nodes)
    availability = prometheus.Availability(
        nodes_up,
        len(state.map.nodes) - nodes_up,
        len(state.map.shards),
        sum(state.live.leader(shard) is None for shard in state.map.shards.values()),
        len(state.under_replicated),
    )
    prometheus.add_statuses(metrics, {**dict.fromkeys(state.unreachable), **statuses, **gateways}, availability)
    counts = Counter(problem.kind for problem in find_problems(state))
    for kind in Kind:  # also those with 0, so that a missing metric means that the problems are unknown
        metrics.add("zkv_problems", "gauge", "Problems that `zkv health` lists.", counts[kind], kind=kind.label)
    meaning = "1 for the role of the cluster: serving, standby or switched."
    metrics.add("zkv_role", "gauge", meaning, 1, role=state.map.role.kind.name.lower())
    if (lag := lag_s(state)) is not None:
        metrics.add("zkv_standby_lag_seconds", "gauge", "The age of the last whole point of a standby.", round(lag, 1))
    meaning = "1 if the last search has checked all tasks. Otherwise problems of tasks can be missing or old."
    metrics.add("zkv_task_search_complete", "gauge", meaning, not state.tasks_error)
    for kind, app, queue, task in state.tasks:
        meaning = "1 for a task that has due jobs and no worker, or new dead letters. Other tasks are absent."
        metrics.add("zkv_task_problem", "gauge", meaning, 1, kind=kind.label, app=app, queue=queue, task=task)
    for node, entries in sorted(state.lag_entries.items()):
        meaning = "Log entries by which the slowest replica on this node lags behind the others of its shard."
        metrics.add("zkv_replica_lag_entries", "gauge", meaning, entries, process=node)
    for table in sorted(state.map.tables_by_name):
        _add_table(metrics, state, table)


def add_queues(metrics: Metrics, table: str, queues: Sequence[QueueStatus], *, is_complete: bool) -> None:
    """Add the metrics of the work queues that were found in a table."""
    meaning = "1 if the whole table was searched for queues. Otherwise the metrics of some queues can be missing."
    metrics.add("zkv_queue_search_complete", "gauge", meaning, is_complete, table=table)
    for queue in queues:
        of_app = {"app": queue.app} if queue.app else {}
        samples = (
            ("zkv_queue_length", "Ready, delayed and claimed jobs; estimated for a long queue.", queue.length),
            ("zkv_queue_oldest_job_seconds", "How long the oldest ready job has waited; 0 if none.", queue.oldest_s),
            ("zkv_queue_dead_letters", "Dead letters, counted up to 1,000.", queue.counts.dead),
            ("zkv_queue_held_jobs", "Due jobs of restored copies, which the other metrics leave out.", queue.held),
        )
        for name, meaning, value in samples:
            if value is not None:
                metrics.add(name, "gauge", meaning, value, table=table, **of_app, queue=queue.name)


def _status_of(gateway: Gateway) -> Status | None:
    """Convert a gateway's report into a status like that of a node. Returns None if the gateway is down."""
    report = gateway.report
    if not gateway.is_up:
        return None
    names = ["version", "uptime_s", "cpu_s", "memory_bytes", "failed_logins", "certificate_expiry_s"]
    names += ["dropped_log_lines", "lost_audit_events"]
    return {"role": "gateway"} | {name: getattr(report, name) for name in names}


def _add_table(metrics: Metrics, state: ClusterState, table: str) -> None:
    shards = state.map.shards_of(state.map.tables_by_name[table].table)
    by_shard: dict[tuple[str, str], list[int | None]] = {
        ("zkv_table_shards", "Shards of the table."): [len(shards)],
        ("zkv_table_shards_without_leader", "Shards of the table that serve no reads and writes."): [
            state.live.leader(shard) is None for shard in shards
        ],
        ("zkv_table_rows", "Rows; estimated for large shards."): [state.key_count(shard) for shard in shards],
        ("zkv_table_bytes", "Estimated size of one copy."): [state.shard_bytes(shard.shard) for shard in shards],
    }
    for (name, meaning), values in by_shard.items():
        if None not in values:  # a partial sum would look like a loss of data
            metrics.add(name, "gauge", meaning, sum(filter(None, values)), table=table)
    quota = state.coordinator.quotas.get(table)
    if quota is not None:
        labels = {"table": table, "when_full": str(quota["when_full"])}
        metrics.add("zkv_table_quota_bytes", "gauge", "Quota of the table.", int(quota["max_bytes"]), **labels)
        metrics.add(
            "zkv_table_quota_used_bytes", "gauge", "Used part of the quota.", int(quota["used_bytes"]), **labels
        )
