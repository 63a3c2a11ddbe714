"""The files on a cluster in the archive of `zkv diagnose`.

Data and secrets are removed from the inputs, so nothing that is computed from those can have any. Only the fields that
are listed here pass, apart from single numbers. So a new field of a status stays out until it is added.
"""

from collections.abc import Mapping
from dataclasses import replace
from typing import Any, Final

import msgspec
from msgspec import structs

from zkv.core.prometheus import Metrics, add_statuses
from zkv.core.shardmap.messages import MapSnapshot, Partitioner
from zkv.monitoring.cluster_state import ClusterState, state_of
from zkv.monitoring.gateways import GatewayReport
from zkv.monitoring.metrics import add_cluster
from zkv.monitoring.problems import problems

Answers = Mapping[str, Mapping[str, object] | None]

HIDDEN: Final = "(hidden)"
# The lists and dicts of a status. Their keys are fixed, or name processes, shards or tables.
_PARTS: Final = {
    *("addresses", "asked", "background_work", "backups", "below_replicas", "clock", "coordinators", "damaged_shards"),
    *("evenness", "gathered", "hot_keys", "latencies", "leader_zones", "messages", "nodes", "one_group", "operators"),
    *("other_clocks_ahead_s", "progress", "quotas", "recovery", "round_trips", "shards", "slow_nodes", "table_load"),
    *("transfers", "tuning", "used_up_limits", "waiting_drops", "without_majority"),
}
# The fields whose texts are zkv's own words, or name releases, processes and their places.
_TEXTS: Final = {
    *("address", "addresses", "cluster", "coordinator", "duty", "home", "kind", "leader", "leader_zones", "machine"),
    *("name", "node", "on", "others", "process", "reason", "role", "source", "state", "step", "to", "unreachable_by"),
    *("version", "when_full", "why", "zone"),
}


def cluster_files(answers: Answers, snapshot: MapSnapshot | None, whole: ClusterState | None) -> dict[str, object]:
    """Return the content of each file by its name. `whole` adds the gateways and the problems of apps."""
    statuses = {name: None if status is None else _cleaned(status) for name, status in answers.items()}
    metrics = Metrics()
    if snapshot is None:
        add_statuses(metrics, statuses)
        return {"processes.json": statuses, "metrics.txt": metrics.text()} if statuses else {}
    state = state_of(statuses, _without_keys(snapshot))
    if whole is not None:
        state = _with_findings(state, whole)
    add_cluster(metrics, statuses, replace(state, tasks=list(dict.fromkeys(state.tasks))))
    gateways = {f"gateway/{one.report.name}": one.row() for one in state.gateways or ()}
    rows = {"nodes": state.node_rows(), "tables": state.table_rows(), "shards": state.shard_rows()}
    unchecked = ["not all tasks were checked"] if whole is None or whole.tasks_error else []
    return {
        "health.txt": "".join(f"{line}\n" for line in problems(state) + unchecked) or "no problems\n",
        "settings.json": structs.asdict(snapshot.tuning) | state.coordinator.tuning,
        "map.json": {"totals": state.totals(), "finished_protocol": state.map.finished, **rows},
        "processes.json": statuses | gateways,
        "metrics.txt": metrics.text(),
    }


def _with_findings(state: ClusterState, whole: ClusterState) -> ClusterState:
    """The names of collections and queues can have that of a tenant."""
    gateways = whole.gateways and [
        one._replace(report=msgspec.convert(_cleaned(msgspec.to_builtins(one.report)), GatewayReport))
        for one in whole.gateways
    ]
    tasks = [one._replace(app=HIDDEN, queue=HIDDEN, task=HIDDEN) for one in whole.tasks]
    unserved_ttl = [HIDDEN] * len(whole.unserved_ttl)
    return replace(state, gateways=gateways, goals=whole.goals, tasks=tasks, unserved_ttl=unserved_ttl)


def _cleaned(status: Mapping[str, object]) -> dict[str, Any]:
    return {
        field: _without_texts(value, keeps=field in _TEXTS)
        for field, value in status.items()
        if field in _PARTS or isinstance(value, int | float | str | None)
    }


def _without_texts(value: object, *, keeps: bool) -> object:
    if isinstance(value, Mapping):
        return {field: _without_texts(one, keeps=keeps or field in _TEXTS) for field, one in value.items()}
    if isinstance(value, list | tuple):
        return [_without_texts(one, keeps=keeps) for one in value]
    return value if isinstance(value, int | float | None) or value == "" or (keeps and type(value) is str) else HIDDEN


def _without_keys(snapshot: MapSnapshot) -> MapSnapshot:
    """Replace the bounds in range tables by their numbers, which keep their order and show each gap."""
    hashed = {table.table for table in snapshot.tables if table.partitioner == Partitioner.HASH}
    keys = sorted({key for one in snapshot.shards if one.table not in hashed for key in (one.start, one.end)} - {b""})
    numbers = {b"": b""} | {key: b"key %07d" % number for number, key in enumerate(keys, 1)}
    shards = [
        one if one.table in hashed else structs.replace(one, start=numbers[one.start], end=numbers[one.end])
        for one in snapshot.shards
    ]
    return structs.replace(snapshot, shards=tuple(shards))
