"""`zkv status`, and its parts `zkv nodes` and `zkv shards`."""

import time
from dataclasses import replace
from typing import Annotated

import typer

import zkv
from zkv.cli import options as o
from zkv.cli.cluster.gateways import show_gateways
from zkv.cli.completion import table_names
from zkv.cli.render import human_bytes, note, print_json, show_rows, show_table
from zkv.client.documents.unserved_ttl import UnservedTtl
from zkv.client.runners import run
from zkv.core.apps.tasks.inventory import stored_queues
from zkv.core.coordinator.nodes.reachability import describe_unreachable
from zkv.core.formats import apps
from zkv.core.shardmap.messages import TableInfo
from zkv.core.shardmap.shard_map import ShardMap
from zkv.errors import NoSuchTable, ZkvError
from zkv.monitoring.cluster_state import GATEWAYS_S, ClusterState, Row, short_range, state_of, with_gateways
from zkv.monitoring.durations import human_duration
from zkv.monitoring.gateways import TABLE
from zkv.monitoring.lagging_copies import read_until_caught_up
from zkv.monitoring.problems import all_missing, problems
from zkv.monitoring.shard_problems import absent_node_lines, shards_of_absent_nodes
from zkv.monitoring.standby import role_text
from zkv.monitoring.task_search import find_task_problems
from zkv.monitoring.upgrade_release_checks import reminder

# Columns that `show_table` drops on a narrow terminal, in this order.
_NODES_SPARE = ("weight", "disk", "memory", "zone", "writes/s", "reads/s")
_PROCESSES_SPARE = ("restarts", "loop delay ms", "total disk", "uptime", "version")
_COORDINATORS_SPARE = ("restarts", "memory", "uptime", "free disk")
_SHARDS_SPARE = ("epoch", "term", "state", "keys", "learners")
_BOUND_CHARACTERS_MAX = 24  # of a range bound in a table: a key can have thousands


def status(
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
    as_json: o.JsonOption = False,
    check: Annotated[bool, typer.Option("--check", help="Exit with 1 if something is missing, see `health`.")] = False,
) -> None:
    """Show the problems and a summary of the cluster.

    The summary has nodes, coordinators, gateways, latencies, disks, leaders, keys, bytes and requests per second.

    Example: zkv status --address 127.0.0.1:7400
    """
    with o.connected(address, timeout) as client:
        state = load_whole_state(client)
    found = problems(state)
    if as_json:
        gateways = None if state.gateways is None else state.gateway_rows()
        processes = {"nodes": state.node_rows(), "coordinator_rows": state.coordinator_rows(), "gateways": gateways}
        checks = {"problems": found, "has_all_tasks": not state.tasks_error, "upgrade": reminder(state)}
        print_json(state.totals() | checks | processes)
    else:
        _show_status(state, found)
        note_unchecked_tasks(state)
    if check and all_missing(state):
        raise typer.Exit(o.FAILED)


def note_unchecked_tasks(state: ClusterState) -> None:
    """Say so if the problems can lack those of tasks."""
    if state.tasks_error:
        note(f"not all tasks were checked: {state.tasks_error}")


def _show_status(state: ClusterState, found: list[str]) -> None:
    for problem in found:
        print(f"{'problem':<13}{problem}")
    if upgrade := reminder(state):
        print(f"{'upgrade':<13}{upgrade}")
    for name, value in _summary(state):
        print(f"{name:<13}{value}")
    print()
    show_nodes(state)
    print()
    show_rows([_process_cells(row) for row in state.node_rows()], as_json=False, spare=_PROCESSES_SPARE)
    print()
    show_rows([_coordinator_cells(row) for row in state.coordinator_rows()], as_json=False, spare=_COORDINATORS_SPARE)
    if state.gateways:
        print()
        show_gateways(state.gateways)


def nodes(
    address: o.AddressOption = o.ADDRESS, timeout: o.TimeoutOption = o.TIMEOUT_S, as_json: o.JsonOption = False
) -> None:
    """List the nodes with their state, leaders, replicas and load.

    Example: zkv nodes --json
    """
    with o.connected(address, timeout) as client:
        state = load_cluster_state(client)
    if as_json:
        print_json({"nodes": state.node_rows()})
        return
    show_nodes(state)
    for line in absent_node_lines(state):
        print(line)
    for name, node in sorted(state.map.nodes.items()):
        if reporters := state.unreachable_by(name):
            print(describe_unreachable(name, node.address, reporters))


def shards(
    table: Annotated[
        str | None,
        typer.Option(
            "--table", "-t", metavar="NAME", help="List only the shards of this table.", autocompletion=table_names
        ),
    ] = None,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
    as_json: o.JsonOption = False,
) -> None:
    """List the shards with range, leader and replicas.

    Example: zkv shards --table default
    """
    with o.connected(address, timeout) as client:
        state = load_cluster_state(client)
    if table is not None:
        table_named(state.map, table)
    if as_json:
        print_json(state.shard_rows(table))
    else:
        show_shards(state, table)


def show_shards(state: ClusterState, table: str | None = None) -> None:
    """Print a table of the shards of one table, or of all tables."""
    rows = [_shard_cells(row) for row in state.shard_rows(table)]
    if table is not None:
        rows = [{name: value for name, value in row.items() if name != "table"} for row in rows]
    show_rows(rows, as_json=False, spare=_SHARDS_SPARE)


def table_named(shard_map: ShardMap, name: str) -> TableInfo:
    """Return the table `name`. Raises NoSuchTable."""
    info = shard_map.table(name)
    if info is None:
        raise NoSuchTable(f"there is no table {name!r}")
    return info


def show_nodes(state: ClusterState) -> None:
    """Print a table of the nodes, and one of the under-replicated shards, if there are any.

    The second table leaves out the shards that have a leader and a copy on a node that is not up.
    """
    show_rows([_node_cells(row) for row in state.node_rows()], as_json=False, spare=_NODES_SPARE)
    if listed := set(state.under_replicated).difference(*shards_of_absent_nodes(state).values()):
        print()
        rows = [_shard_cells(row) for row in state.shard_rows() if row["shard"] in listed]
        columns = ["shard", "table", "leader", "replicas", "live"]
        show_table(columns, [[row[name] for name in columns] for row in rows], title="under-replicated shards")


def _summary(state: ClusterState) -> list[tuple[str, str]]:
    totals = state.totals()
    leaderless, under_replicated = totals["shards_without_leader"], totals["shards_below_replicas"]
    assert isinstance(leaderless, list)
    assert isinstance(under_replicated, list)
    disk, memory = _int(totals["disk_bytes"]), _int(totals["memory_bytes"])
    uncounted = f", {totals['shards_not_counted']} shards not counted yet" if totals["shards_not_counted"] else ""
    lines = [
        ("cluster", f"{totals['cluster']}, map version {totals['map_version']}"),
        *([] if state.serves else [("role", role_text(state))]),
        ("coordinator", _coordinators_text(state.coordinators, has_leader=state.has_coordinator)),
        ("nodes", f"{totals['nodes_up']} up, {totals['nodes_down']} down"),
        ("gateways", _gateways_text(state)),
        ("shards", f"{totals['shards']} in {totals['tables']} tables"),
        ("", f"{len(leaderless)} without a leader, {len(under_replicated)} under-replicated"),
        ("keys", f"{'~' if totals['keys_estimated'] else ''}{totals['keys']:,}{uncounted}"),
        (
            "bytes",
            f"{human_bytes(disk)} on disk, {human_bytes(memory)} in memory",
        ),
        ("requests", f"{totals['reads_per_s']:,} reads/s, {totals['writes_per_s']:,} writes/s"),
    ]
    return [*lines, ("unreachable", " ".join(state.unreachable))] if state.unreachable else lines


def _coordinators_text(coordinators: list[str], *, has_leader: bool) -> str:
    if not coordinators:
        return "no coordinator answers; reads, writes and failover continue"
    if not has_leader:
        return f"no leader (only followers answer: {', '.join(coordinators)})"
    leader, *followers = coordinators
    return f"{leader} (followers: {', '.join(followers)})" if followers else leader


def _gateways_text(state: ClusterState) -> str:
    if state.gateways is None:
        return f"unknown: the table {TABLE} cannot be read"
    up = sum(gateway.is_up for gateway in state.gateways)
    return f"{up} up, {len(state.gateways) - up} down"


def _coordinator_cells(row: Row) -> Row:
    uptime_s = row["uptime_s"]
    return {
        "coordinator": row["id"],
        **{name: row[name] for name in ("state", "role", "address", "version")},
        "memory": _size(row["memory_bytes"]),
        "free disk": _size(row["disk_free_bytes"]),
        "uptime": human_duration(uptime_s) if isinstance(uptime_s, int) else None,
        "restarts": row["restarts"],
    }


def _node_cells(row: Row) -> Row:
    """Convert a node's row into the cells that `zkv nodes` prints.

    The cell `state` also names a full disk, and an administrative state other than serving.
    """
    conditions = ["disk full"] if row["disk_full"] else []
    if row["duty"] != "serving":
        conditions.insert(0, str(row["duty"]))
    return {
        "id": row["id"],
        "state": ", ".join([str(row["state"]), *conditions]),
        "address": f"was {row['address']}" if row["state"] == "silent" else row["address"],
        "zone": row["zone"],
        "weight": row["weight"],
        "leaders": row["leaders"],
        "shards": row["shards"],
        "bytes": _size(row["bytes"]),
        "reads/s": row["reads_per_s"],
        "writes/s": row["writes_per_s"],
        "disk": _size(row["disk_bytes"]),
        "memory": _size(row["memory_bytes"]),
    }


def _process_cells(row: Row) -> Row:
    """Return the cells of a node in the table of processes. Latencies are `median / 99th percentile` in ms."""
    trips = row["round_trips_ms"]
    assert isinstance(trips, dict)
    farthest = max((peer for peer, ms in trips.items() if ms is not None), key=trips.__getitem__, default=None)
    uptime_s = row["uptime_s"]
    return {
        "id": row["id"],
        "read ms": _quantiles(row, "read"),
        "write ms": _quantiles(row, "write"),
        "flush ms": _quantiles(row, "flush"),
        "round trip ms": f"{_number(trips[farthest])} to {farthest}" if farthest else None,
        "loop delay ms": _quantiles(row, "loop_delay"),
        "free disk": _size(row["disk_free_bytes"]),
        "total disk": _size(row["disk_total_bytes"]),
        "uptime": human_duration(uptime_s) if isinstance(uptime_s, int) else None,
        "restarts": row["restarts"],
        "version": row["version"],
    }


def _quantiles(row: Row, name: str) -> str | None:
    median, late = row[f"{name}_p50_ms"], row[f"{name}_p99_ms"]
    return None if median is None else f"{_number(median)} / {_number(late)}"


def _number(milliseconds: object) -> str:
    assert isinstance(milliseconds, int | float)
    return f"{milliseconds:.2g}" if milliseconds < 10 else f"{milliseconds:.0f}"


def marked_estimate(row: Row) -> Row:
    """Return the row of a table or shard for display, with `~` before an estimated number of keys."""
    cells = dict(row)
    if cells.pop("keys_estimated") and row["keys"] is not None:
        cells["keys"] = f"~{row['keys']:,}"
    return cells


def _shard_cells(row: Row) -> Row:
    cells = {name: value for name, value in marked_estimate(row).items() if name not in ("wanted", "one_group")}
    epoch = row["epoch"]
    assert isinstance(epoch, list)
    readable = {
        "range": short_range(str(row["range"]), _BOUND_CHARACTERS_MAX) + (" (one group)" if row["one_group"] else ""),
        "live": f"{row['live']} of {row['wanted']}",
        "epoch": f"{epoch[0]}.{epoch[1]}",
    }
    return cells | readable


def _size(count: object) -> object:
    return human_bytes(count) if isinstance(count, int) else count


def _int(value: object) -> int:
    assert isinstance(value, int)
    return value


def load_cluster_state(client: zkv.Client) -> ClusterState:
    """Read the shard map and the status of every process."""
    answers = client.status()
    return state_of(answers, client.shard_map())


def load_server_state(client: zkv.Client) -> ClusterState:
    """Read the shard map, the status of every process, and the reports of the gateways. Find the voters that lag.

    The result's `gateways` is None if their table cannot be read or accepts no writes.
    """
    state = read_until_caught_up(lambda: load_cluster_state(client), time.monotonic, time.sleep)
    return run(client.ask, with_gateways(state), GATEWAYS_S)


def load_whole_state(client: zkv.Client, app: str | None = None) -> ClusterState:
    """Add the problems of apps to `load_server_state`. The `tasks` are those of `app`, or else of all apps."""
    state = load_server_state(client)
    state = run(client.ask, UnservedTtl().added_to(state, time.monotonic()), GATEWAYS_S)
    if app is not None and state.serves:
        if state.map.table(apps.TABLE) is None or not run(client.ask, stored_queues(app)):
            return replace(state, tasks_error=f"app {app} has no job, worker or schedule; check its name")
        found = run(client.ask, find_task_problems(state, [app]))
        return replace(state, tasks=found.problems, tasks_error=found.error)
    try:
        found = run(client.ask, find_task_problems(state), GATEWAYS_S)
        return replace(state, tasks=found.problems, tasks_error=found.error)
    except ZkvError as error:  # the user lacks the right, or a shard does not answer
        return replace(state, tasks_error=f"{error}; `zkv health --app NAME` checks one app")
