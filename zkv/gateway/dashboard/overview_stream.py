"""Selects what the console's overview shows of the cluster's state, and encodes it as server-sent events."""

from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple

import msgspec

from zkv.core.shardmap.messages import TableInfo
from zkv.gateway.http import limits
from zkv.monitoring.cluster_state import ClusterState, Row, ring_share, short_range
from zkv.monitoring.explanations import Explanations
from zkv.monitoring.problems import problems
from zkv.monitoring.process_status import NodeStatus
from zkv.monitoring.standby import role_text
from zkv.monitoring.task_problems import task_problems
from zkv.net import machine

_TOTALS: Final = (
    "cluster",
    "tables",
    "shards",
    "keys",
    "keys_estimated",
    "shards_not_counted",
    "disk_bytes",
    "memory_bytes",
    "reads_per_s",
    "writes_per_s",
)
_NODE: Final = (
    "id",
    "state",
    "answers",
    "address",
    "zone",
    "leaders",
    "shards",
    "reads_per_s",
    "writes_per_s",
    "read_p99_ms",
    "write_p99_ms",
    "flush_p99_ms",
    "disk_bytes",
    "disk_free_bytes",
    "memory_bytes",
)
_SHARD: Final = ("shard", "table", "leader", "replicas", "live", "wanted", "keys", "keys_estimated")
_BOUND_CHARACTERS_MAX: Final = 40  # of a range: a key can have thousands
_encode = msgspec.json.Encoder().encode
ShardRows = Mapping[object, Row]  # by number


class Picture(NamedTuple):
    """The state of the cluster at one moment. `shards` are in the order of tables and ranges."""

    summary: Row
    shards: ShardRows


def picture_of(state: ClusterState) -> Picture:
    """Build the overview's data: a summary of totals, warnings, processes and operators, and a row for each shard."""
    old = {one.line for one in task_problems(state.tasks)} if state.tasks_error else set()
    warnings = [f"at the last successful check, {line}" if line in old else line for line in problems(state)]
    if len(warnings) > limits.DASHBOARD_WARNINGS_MAX:
        warnings[limits.DASHBOARD_WARNINGS_MAX :] = ["there are more problems; `zkv status` lists all"]
    summary: Row = {
        "totals": _selected(state.totals(), _TOTALS),
        "warnings": warnings,
        "has_all_tasks": not state.tasks_error,
        "gathered": Explanations(state).gathering(state.map.nodes),
        "role": role_text(state),
        "backup_ages_s": _backup_ages_s(state),
        "nodes": [_node(state, row) for row in state.node_rows()],
        "coordinators": state.coordinator_rows(),
        "gateways": state.gateway_rows(),
        "has_all_gateways": state.gateways is not None and not state.has_only_own_gateway,
        "operators": state.operator_rows()[: limits.DASHBOARD_OPERATORS_MAX],
    }
    tables = sorted(state.map.tables.values(), key=lambda table: table.name)
    shards = {row["shard"]: row for table in tables for row in _shard_rows(state, table)}
    return Picture(summary, shards)


def event(name: str, data: object) -> bytes:
    """Encode one server-sent event, with its data as one line of JSON."""
    return b"event: %b\ndata: %b\n\n" % (name.encode(), _encode(data))


def shard_event(before: ShardRows | None, after: ShardRows) -> bytes:
    """Encode the event that brings the page's list of shards up to date, or return nothing if no shard has changed.

    `before` has the shards that the page got last, or is None for a new page. The event has only the changed shards,
    unless shards were added, removed or reordered: then it has all.
    """
    if before is None or list(before) != list(after):
        return event("shards", list(after.values()))
    changed = [row for shard, row in after.items() if row != before[shard]]
    return event("changed", changed) if changed else b""


def _backup_ages_s(state: ClusterState) -> dict[str, int] | None:
    """Return the age of the last backup of each kind, or None while no leading coordinator answers.

    The times come from the clocks of the machines that made the backups, which can be ahead of this gateway's clock.
    """
    if not state.has_coordinator:
        return None
    return {kind: max(int(machine.wall_s()) - time_s, 0) for kind, time_s in state.coordinator.backups.items()}


def _selected(row: Row, names: tuple[str, ...]) -> Row:
    return {name: row[name] for name in names}


def _node(state: ClusterState, row: Row) -> Row:
    """A node reports the latencies of a minute. They are old if it has measured none lately, or if no shard serves."""
    status = state.statuses.get(str(row["id"]), NodeStatus())
    serves = any(map(state.live.leader, state.map.shards.values()))
    old = [
        f"{name}_p99_ms" for name, latency in status.latencies.items() if latency.latest_p50_ms is None or not serves
    ]
    return _selected(row, _NODE) | {"conditions": _conditions(state, row), "old": [one for one in _NODE if one in old]}


def _conditions(state: ClusterState, row: Row) -> list[str]:
    """List what is unusual about a node, such as a full disk."""
    found = [str(row["duty"])] if row["duty"] != "serving" else []
    status = state.statuses.get(str(row["id"]))
    if status is None and row["state"] == "up":
        found.append("no answer")
    if status is not None and status.damage_found:
        found.append(f"findings of damage: {status.damage_found}")
    if status is not None and status.replicas_repaired:
        found.append(f"replicas repaired: {status.replicas_repaired}")
    return [*found, *(["disk full"] if row["disk_full"] else []), *(["slow"] if row["slow"] else [])]


def _shard_rows(state: ClusterState, table: TableInfo) -> Iterator[Row]:
    for row, shard in zip(state.shard_rows(table.name), state.map.shards_of(table.table), strict=True):
        share = ring_share(table.partitioner, shard)
        yield _selected(row, _SHARD) | {
            "range": short_range(str(row["range"]), _BOUND_CHARACTERS_MAX),
            "share": None if share is None else round(share, 6),
        }
