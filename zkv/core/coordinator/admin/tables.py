"""Requests to create tables, and the default table."""

from collections.abc import Sequence
from typing import Final

from msgspec import structs

from zkv.core.coordinator.admin.first_versions import FirstVersions
from zkv.core.coordinator.admin.pending import AdminReply, PendingRequest, PendingRequests
from zkv.core.coordinator.state.changeset import Changeset
from zkv.core.coordinator.state.indexed_map import IndexedMap
from zkv.core.coordinator.state.state import CoordinatorState, TableSettings
from zkv.core.placement.shard_counts import default_shards
from zkv.core.placement.table_placement import Placement, ReplicaCounts, place_table
from zkv.core.protocol.messages import AdminError, AdminOk, CreateTable
from zkv.core.protocol.staging import StageTable
from zkv.core.raft.messages import Member, Membership
from zkv.core.shard.commands import EFFECT_DONE, EFFECT_NONE, EFFECT_UNKNOWN
from zkv.core.shard.descriptor import ShardDescriptor, ShardState
from zkv.core.shardmap.key_groups import group_start, key_text
from zkv.core.shardmap.messages import NodeInfo, NodeState, Partitioner, TableInfo
from zkv.core.shardmap.partitioner import KeyRange, initial_ranges
from zkv.core.shardmap.shard_map import ShardMap
from zkv.core.staged_names import is_switching, staged
from zkv.errors import InvalidRequest
from zkv.ids import NodeId, TableId
from zkv.limits import DEFAULT_REPLICAS, SHARD_MAP_BYTES

ADMIN_WAIT_MS: Final = 10_000  # then the reply is Timeout; the change itself continues
# The default table waits this long for DEFAULT_REPLICAS nodes. If the nodes join later, the table begins with fewer
# replicas, and gets the others then.
FIRST_NODES_MS: Final = 3_000


def requested_ranges(request: CreateTable, nodes: int = 1) -> tuple[KeyRange, ...]:
    """Return the key ranges of the new table's shards in a cluster of `nodes` nodes. Raises InvalidRequest."""
    shards = request.shards
    if is_switching(request.name) or (staged(request.name) is not None) != isinstance(request, StageTable):
        raise InvalidRequest("only the staged tables of a restore have names such as zkv-load-0123abcd.NAME")
    if request.partitioner == Partitioner.HASH:
        shards = shards or default_shards(nodes)
    delimiter = request.delimiter
    if delimiter and request.partitioner != Partitioner.RANGE:
        raise InvalidRequest("a delimiter needs a range table")
    for split in request.splits if delimiter else ():
        first = group_start(split, delimiter)
        if first != split:
            what = f"the split point {key_text(split)} is inside a key group: use {key_text(first)} instead"
            raise InvalidRequest(what)
    return initial_ranges(request.partitioner, shards, request.splits)


def replicas_needed(request: CreateTable) -> int:
    """Return how many nodes must be up to create the table."""
    return 1 if request.replicas_grow else request.replicas


def is_serving(shard_map: ShardMap, table: TableId) -> bool:
    """Whether each shard of the table is active with a leader on a node that is up.

    A shard in creation counts as well if it has such a leader, and the node of one of its voters is down.
    """
    return all(_serves(shard_map, info) for info in shard_map.shards_of(table))


def _serves(shard_map: ShardMap, info: ShardDescriptor) -> bool:
    leader = info.leader_member()
    if info.state == ShardState.DROPPING or leader is None or not _is_up(shard_map, leader):
        return False
    return info.state == ShardState.ACTIVE or not all(_is_up(shard_map, voter) for voter in info.membership.voters)


def _is_up(shard_map: ShardMap, member: Member) -> bool:
    node = shard_map.nodes.get(member.node)
    return node is not None and node.state == NodeState.UP


def dropping_tables(shard_map: IndexedMap) -> set[TableId]:
    """Return the tables whose replicas are being deleted."""
    return {info.table for info in shard_map.in_state(ShardState.DROPPING)}


def is_being_dropped(state: CoordinatorState, table: TableId) -> bool:
    """Whether a drop of the table is in progress: the table is closed, or its replicas are being deleted."""
    return table in state.closed_tables or table in dropping_tables(state.map)


def count_replicas(changeset: Changeset) -> dict[NodeId, ReplicaCounts]:
    """Return the number of voters and of committed leaders on each node that has a voter."""
    leaders = changeset.committed.leader_counts
    return {node: ReplicaCounts(count, leaders[node]) for node, count in changeset.voter_counts().items() if count}


def map_bytes(request: CreateTable, nodes: int) -> int:
    """Return the bytes that the new table's shards need in the map, in a cluster of `nodes` nodes.

    Each split point counts twice, because it ends one shard and starts another.
    """
    return sum(len(start) + len(end) + SHARD_MAP_BYTES for start, end in requested_ranges(request, nodes))


def add_table(changeset: Changeset, request: CreateTable, nodes: Sequence[NodeInfo], first_version: int = 1) -> None:
    """Add a table and its shards in state CREATING, placed on the given nodes."""
    ranges = requested_ranges(request, len(nodes))
    table = changeset.new_table()
    replicas = min(request.replicas, len(nodes)) if request.replicas_grow else request.replicas
    loads = count_replicas(changeset)
    changeset.add_table(
        TableInfo(table, request.name, request.partitioner, replicas, request.nonce),
        _settings_of(table, request),
    )
    by_id = {node.node: node for node in nodes}
    placed = place_table(Placement(table, request.partitioner, ranges, replicas), nodes, loads)
    for (start, end), owners in zip(ranges, placed, strict=True):
        voters = tuple(changeset.new_member(by_id[owner]) for owner in owners)
        membership = Membership(1, voters)
        shard, by, new = changeset.new_shard(), request.partitioner, ShardState.CREATING
        info = ShardDescriptor(shard, table, start, end, first_version, membership, state=new, partitioner=by)
        changeset.put_shard(info)


def raise_default_replicas(changeset: Changeset, up: Sequence[NodeInfo]) -> None:
    """Raise the replica count of tables with growing replicas to DEFAULT_REPLICAS once there are enough nodes.

    They were created with one replica for each node that was up. The count rises in the same map version that shows
    enough nodes, because health and readiness compare each shard with it (rule 68). `ReplicaScheduler` adds the
    replicas afterwards. Until then, the shards neither split nor merge.
    """
    for table in changeset.tables():
        if table.replicas_grow and table.replicas < DEFAULT_REPLICAS <= len(up):
            changeset.put_table(structs.replace(table, replicas=DEFAULT_REPLICAS))


class DefaultTable:
    """Creates the first table of a new cluster without a request."""

    def __init__(self, name: str) -> None:
        self.shards = 0  # 0: the default number for hash tables
        self._name = name
        self._first_node_ms: int | None = None

    def apply_to(self, changeset: Changeset, up: Sequence[NodeInfo], now_ms: int, requests: "TableRequests") -> None:
        """Add the table once DEFAULT_REPLICAS nodes are up, or FIRST_NODES_MS after the first one.

        A request for this table with one replica ends the wait.
        """
        if not up:
            return
        if self._first_node_ms is None:
            self._first_node_ms = now_ms
        has_nodes = len(up) >= DEFAULT_REPLICAS or requests.asks_for_one_replica(self._name)
        if has_nodes or now_ms - self._first_node_ms >= FIRST_NODES_MS:
            replicas = min(DEFAULT_REPLICAS, len(up))
            request = CreateTable(0, 0, self._name, Partitioner.HASH, replicas, self.shards)
            add_table(changeset, request, up)


class TableRequests(PendingRequests[CreateTable]):
    """Pending requests to create tables."""

    limit = 1_000
    kind = "table requests"

    def __init__(self, state: CoordinatorState, first_versions: FirstVersions) -> None:
        super().__init__(state)
        self.first_versions = first_versions

    def apply_to(self, changeset: Changeset, up: Sequence[NodeInfo]) -> None:
        """Add each requested table that is new, if the map has room and `up` has enough nodes for its replicas.

        A table also waits until its first row version is known, see `FirstVersions.of_new_table`.
        """
        for pending in self._pending.values():
            request = pending.request
            if self._can_create(changeset, request) and len(up) >= replicas_needed(request):
                first_version = self.first_versions.of_new_table(changeset, request, up)
                if first_version is not None:
                    add_table(changeset, request, up, first_version)

    def asks_for_one_replica(self, name: str) -> bool:
        """Whether a pending request is for a table with this name and one replica."""
        return any(one.request.name == name and one.request.replicas == 1 for one in self._pending.values())

    def _can_create(self, changeset: Changeset, request: CreateTable) -> bool:
        is_new = not changeset.has_table(request.name) and not changeset.is_promised(request.name)
        return is_new and self._has_room(changeset, request)

    def _has_room(self, changeset: Changeset, request: CreateTable) -> bool:
        return changeset.has_room(map_bytes(request, max(self._state.map.accepting_nodes, 1)))

    def _result(self, pending: PendingRequest[CreateTable], now_ms: int) -> AdminReply | None:
        request, waited_ms = pending.request, now_ms - pending.since_ms
        table = self._state.map.table(request.name)
        if table is None:
            return self._missing_table_result(request, waited_ms)
        settings = self._state.settings.get(table.table)
        if is_being_dropped(self._state, table.table):
            return AdminError(request.id, "Unavailable", f"table {request.name} is being dropped", EFFECT_NONE)
        if settings is None or not _is_same_request(settings, request):
            return AdminError(request.id, "TableExists", f"table {request.name} already exists", EFFECT_NONE)
        if is_serving(self._state.map, table.table):
            return AdminOk(request.id, self._state.map.version)
        if waited_ms >= ADMIN_WAIT_MS:
            what = f"table {request.name} was created, but some of its shards have no leader yet"
            return AdminError(request.id, "Timeout", what, EFFECT_UNKNOWN)
        return None

    def _missing_table_result(self, request: CreateTable, waited_ms: int) -> AdminReply | None:
        if any(settings.dropped and _is_same_request(settings, request) for settings in self._state.settings.values()):
            what = f"table {request.name} was created by this request, and has been dropped since"
            return AdminError(request.id, "NoSuchTable", what, EFFECT_DONE)
        try:
            requested_ranges(request)
        except InvalidRequest as error:
            return AdminError(request.id, "InvalidRequest", error.what, EFFECT_NONE)
        if Changeset(self._state).is_promised(request.name):
            return AdminError(request.id, "Unavailable", f"a restore is replacing table {request.name}", EFFECT_NONE)
        if not self._has_room(Changeset(self._state), request):
            what = "the shard map is full: drop a table or merge shards"
            return AdminError(request.id, "Unavailable", what, EFFECT_NONE)
        up = sum(node.accepts_replicas for node in self._state.map.nodes.values())
        needed = replicas_needed(request)
        if up < needed:
            what = f"{needed} replicas need {needed} nodes, but only {up} accept replicas"
            return AdminError(request.id, "Unavailable", what, EFFECT_NONE)
        if waited_ms >= ADMIN_WAIT_MS:
            return AdminError(request.id, "Timeout", f"table {request.name} is not created yet", EFFECT_UNKNOWN)
        return None


def _settings_of(table: TableId, request: CreateTable) -> TableSettings:
    return TableSettings(
        table, request.name, request.nonce, request.partitioner, request.replicas, request.shards, request.splits
    )


def _is_same_request(settings: TableSettings, request: CreateTable) -> bool:
    """Whether the request is a retry of the one that created the table."""
    return structs.replace(settings, dropped=False) == _settings_of(settings.table, request)


def update_tables(changeset: Changeset, requests: TableRequests, default: DefaultTable, now_ms: int) -> None:
    """Create the first table of a new cluster, or else create the requested tables and raise replica counts."""
    up = [node for node in changeset.nodes() if node.accepts_replicas]
    if changeset.never_had_tables:
        default.apply_to(changeset, up, now_ms, requests)
        return
    requests.apply_to(changeset, up)
    raise_default_replicas(changeset, up)
