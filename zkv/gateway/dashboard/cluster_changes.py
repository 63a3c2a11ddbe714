"""Finds the events of a cluster by comparing two observations of it, and puts them into words.

The cluster stores no list of events. But its shard map and the statuses of its processes show their results: a node is
marked down, a shard has a higher term, a table has a further shard. A change that is undone between two observations
leaves no event.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from zkv.core.access.rules import CLUSTER
from zkv.core.shard.descriptor import ShardDescriptor, ShardState, leader_of
from zkv.core.shardmap.messages import NodeAdminState, NodeState
from zkv.core.staged_names import staged
from zkv.ids import ShardId, TableId
from zkv.monitoring.cluster_state import ClusterState
from zkv.monitoring.gateways import TABLE as REPORTS

_LISTED_MAX: Final = 5  # shards in a phrase, and phrases in an event; the others are only counted
_DUTIES: Final = {
    NodeAdminState.SERVING: "takes replicas again",
    NodeAdminState.DRAINING: "is being drained",
    NodeAdminState.REMOVED: "is being removed",
}
_BACKUPS: Final = {"full": "all tables", "partial": "some tables"}  # a point every few seconds is no event


class Event(NamedTuple):
    """One change. Only a user with the right `read` on `table` sees it; CLUSTER: it concerns no single table."""

    kind: str
    text: str
    table: str = CLUSTER
    is_problem: bool = False


class _Process(NamedTuple):
    is_up: bool
    uptime_s: int | None  # the last that the process has reported
    duty: NodeAdminState = NodeAdminState.SERVING


class _Shard(NamedTuple):
    term: int  # of the last known leader
    leader: str  # "": the shard has had none yet
    nodes: frozenset[str]  # of the voters; during a move, those from before it


class _Table(NamedTuple):
    name: str
    shards: Mapping[ShardId, _Shard]


class Observation(NamedTuple):
    """The facts about a cluster whose changes are events.

    A fact that cannot be read keeps its value from the previous observation, so a silent source causes no event. None:
    the source has never answered. `leader` names the leading coordinator, and is "" if none has answered.
    """

    nodes: Mapping[str, _Process] = {}
    tables: Mapping[TableId, _Table] = {}
    gateways: Mapping[str, _Process] | None = None
    coordinators: Mapping[str, _Process] | None = None
    leader: str = ""
    backups: Mapping[str, int] | None = None


def observe(state: ClusterState, before: Observation) -> Observation:
    """Extract the facts whose changes are events from the cluster's state, and return them as a new Observation.

    A fact that the state lacks, because its source was silent, keeps its value from `before`.
    """
    now = before._replace(nodes=_nodes(state, before.nodes), tables=_tables(state, before.tables), leader="")
    if state.gateways is not None:
        gateways = {gateway.report.name: _Process(gateway.is_up, gateway.report.uptime_s) for gateway in state.gateways}
        if not any(table.name == REPORTS and number in before.tables for number, table in now.tables.items()):
            gateways = {**(before.gateways or {}), **gateways}  # the table is missing or new, as during a restore
        now = now._replace(gateways=gateways)
    if state.has_coordinator:
        coordinators = _coordinators(state, before.coordinators or {})
        leader = next((member.name for member in state.members if member.role == "leader"), state.coordinators[0])
        now = now._replace(coordinators=coordinators, leader=leader, backups=state.coordinator.backups)
    return now


def events_between(before: Observation, after: Observation) -> Iterator[Event]:
    """Yield an Event for each change of tables, shards, backups and processes between two observations.

    The events of processes come last, so a short list of the latest events keeps them.
    """
    for table_id, table in before.tables.items():
        if table_id not in after.tables:
            yield Event("table", "the table was dropped", table.name)
    for table_id, table in after.tables.items():
        if table_id in before.tables:
            yield from _shard_events(before.tables[table_id], table)
        else:
            yield Event("table", "the table was created", table.name)
    for kind, content in _BACKUPS.items():
        if before.backups is not None and after.backups and after.backups.get(kind) != before.backups.get(kind):
            yield Event("backup", f"a backup of {content} has finished")
    if after.leader != before.leader:
        text = f"{after.leader} leads the coordinators" if after.leader else "no leading coordinator answers"
        yield Event("coordinator", text, is_problem=not after.leader)
    yield from _process_events("gateway", before.gateways, after.gateways, "has started", "has stopped")
    yield from _process_events("coordinator", before.coordinators, after.coordinators, "has joined", "has left")
    yield from _process_events("node", before.nodes, after.nodes, "has joined", "has left")


def _nodes(state: ClusterState, before: Mapping[str, _Process]) -> dict[str, _Process]:
    """Return for each node of the shard map whether it is up, its uptime and its administrative state.

    The shard map decides which nodes are up. A node that is only late with its status keeps its uptime from `before`.
    """
    nodes: dict[str, _Process] = {}
    for name, node in state.map.nodes.items():
        uptime_s = state.statuses[name].uptime_s if name in state.statuses else _last_uptime_s(before, name)
        nodes[name] = _Process(node.state == NodeState.UP, uptime_s, node.admin_state)
    return nodes


def _coordinators(state: ClusterState, before: Mapping[str, _Process]) -> dict[str, _Process]:
    coordinators = {}
    for member in state.members:
        uptime_s = member.status.uptime_s if member.status is not None else _last_uptime_s(before, member.name)
        coordinators[member.name] = _Process(member.state == "up", uptime_s)
    return coordinators


def _last_uptime_s(before: Mapping[str, _Process], name: str) -> int | None:
    """Return the uptime that a silent process had in the previous observation, or None if it was down or unknown.

    The uptime of a process that is down is forgotten, because its return is an event anyway.
    """
    return before[name].uptime_s if name in before and before[name].is_up else None


def _tables(state: ClusterState, before: Mapping[TableId, _Table]) -> dict[TableId, _Table]:
    """Return the name and the observed shards of each table, by id, without the tables that are being dropped.

    A dropped table stays in the shard map until its replicas are deleted, but its event must not wait for that.
    """
    tables = {}
    for table_id, table in state.map.tables.items():
        shards = state.map.shards_of(table_id)
        known = before[table_id].shards if table_id in before else {}
        if shards and not staged(table.name) and all(shard.state != ShardState.DROPPING for shard in shards):
            observed = {shard.shard: _shard(shard, table.replicas, known.get(shard.shard)) for shard in shards}
            tables[table_id] = _Table(table.name, observed)
    return tables


def _shard(shard: ShardDescriptor, replicas: int, before: _Shard | None) -> _Shard:
    """Return a shard's term, leader and voters. While it has no leader, it keeps the term and leader of `before`.

    While it has more voters than `replicas`, it keeps the voters of `before`. A move adds the new voter before it
    removes the old one, and so counts as one change when it is complete.
    """
    now = _Shard(shard.term, leader_of(shard), frozenset([voter.node for voter in shard.membership.voters]))
    if before is not None and not now.leader:
        now = now._replace(term=before.term, leader=before.leader)
    if before is not None and len(now.nodes) > replicas:
        now = now._replace(nodes=before.nodes)
    return now


def _process_events(
    kind: str, before: Mapping[str, _Process] | None, after: Mapping[str, _Process] | None, added: str, removed: str
) -> Iterator[Event]:
    if before is None or after is None:
        return
    for name in sorted(before.keys() - after.keys()):
        yield Event(kind, f"{name} {removed}")
    for name, process in after.items():
        old = before.get(name)
        if old is None:
            yield Event(kind, f"{name} {added}")
            continue
        if process.is_up != old.is_up:
            yield Event(kind, f"{name} is {'up again' if process.is_up else 'down'}", is_problem=not process.is_up)
        elif process.is_up and process.uptime_s is not None and process.uptime_s < (old.uptime_s or 0):
            yield Event(kind, f"{name} has restarted")
        if process.duty != old.duty:
            yield Event(kind, f"{name} {_DUTIES[process.duty]}")


def _shard_events(before: _Table, after: _Table) -> Iterator[Event]:
    """Yield the merges, splits, moves and elections of one table's shards between two observations.

    There is at most one event of each kind, because the failure of one node can change thousands of shards.
    """
    if merged := sorted(before.shards.keys() - after.shards.keys()):
        yield Event("merge", f"merging has removed {_shards_text(merged)}", after.name)
    if split := sorted(after.shards.keys() - before.shards.keys()):
        yield Event("split", f"splitting has added {_shards_text(split)}", after.name)
    moves: dict[str, list[ShardId]] = {}  # by the phrase that precedes the shards
    elections: dict[str, list[ShardId]] = {}
    for number in sorted(after.shards.keys() & before.shards.keys()):
        old, new = before.shards[number], after.shards[number]
        if new.nodes != old.nodes:
            moves.setdefault(_move_phrase(old.nodes, new.nodes), []).append(number)
        if old.leader and new.term > old.term:
            elections.setdefault(f"{new.leader} was elected leader of", []).append(number)
    for kind, found in (("move", moves), ("election", elections)):
        phrases = [f"{phrase} {_shards_text(shards)}" for phrase, shards in sorted(found.items())]
        if phrases:
            yield Event(kind, _shortened(phrases, "; "), after.name)


def _move_phrase(before: frozenset[str], after: frozenset[str]) -> str:
    sources, targets = " and ".join(sorted(before - after)), " and ".join(sorted(after - before))
    if sources and targets:
        return f"{targets} took over from {sources} as replica of"
    return f"{targets} got a replica of" if targets else f"{sources} no longer has a replica of"


def _shards_text(shards: Sequence[ShardId]) -> str:
    return f"{'shard' if len(shards) == 1 else 'shards'} {_shortened([*map(str, shards)], ', ')}"


def _shortened(parts: Sequence[str], separator: str) -> str:
    more = [f"and {len(parts) - _LISTED_MAX} more"] if len(parts) > _LISTED_MAX else []
    return separator.join([*parts[:_LISTED_MAX], *more])
