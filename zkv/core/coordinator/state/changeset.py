"""Collects changes over the committed state and encodes them as the next map command."""

from collections import Counter
from collections.abc import Iterable

import msgspec

from zkv import limits
from zkv.core.access.rules import AccessPolicy
from zkv.core.coordinator.state.indexed_map import IndexedMap, encoded_bytes
from zkv.core.coordinator.state.merge_plan import MergePlan
from zkv.core.coordinator.state.replace_plan import ReplacePlan
from zkv.core.coordinator.state.split_plan import SplitPlan
from zkv.core.coordinator.state.state import (
    CoordinatorState,
    Counters,
    MapCommand,
    RoleCommand,
    TableSettings,
)
from zkv.core.coordinator.state.stored_settings import command_fields
from zkv.core.protocol.backups import BackupTimes
from zkv.core.protocol.coordinator_group import CoordinatorInfo
from zkv.core.protocol.new_forms import ROLES
from zkv.core.protocol.quotas import Quota, Quotas
from zkv.core.protocol.roles import RoleNotes
from zkv.core.protocol.settings import ELECTION_MS, LONGEST_ELECTION_MS, MAP_ROW, SPLIT_BYTES, Setting
from zkv.core.raft.messages import Member
from zkv.core.shard.descriptor import ShardDescriptor, members_of
from zkv.core.shard.roles import ShardRole
from zkv.core.shardmap.messages import ClusterSettings, MapDelta, NodeInfo, TableInfo, finishing
from zkv.core.staged_names import staged
from zkv.ids import NodeId, ReplicaId, ShardId, TableId


class Changeset:
    """The coordinator's state as it will be after the next map command: the committed state with changes on top.

    The parts of the driver write their changes here one after the other, and each sees the changes of those before.
    `command` then turns them into one log entry. The committed state is never modified, and writing a committed value
    again is no change. "With pending changes" below means that a result includes the changes made so far.
    """

    def __init__(self, state: CoordinatorState) -> None:
        self._state = state
        self._next_table = state.counters.table
        self._next_shard = state.counters.shard
        self._next_replica = state.counters.replica
        self._next_operator = state.counters.operator
        self._nodes: dict[NodeId, NodeInfo] = {}
        self._tables: dict[TableId, TableInfo] = {}
        self._shards: dict[ShardId, ShardDescriptor] = {}
        self._operators: dict[int, ReplacePlan] = {}
        self._plans_by_shard: dict[ShardId, set[int]] | None = None  # plan numbers by shard, built on first use
        self._settings: dict[TableId, TableSettings] = {}
        self._tuning: ClusterSettings | None = None
        self._dropped_nodes: dict[NodeId, None] = {}
        self._dropped_tables: dict[TableId, None] = {}
        self._dropped_shards: dict[ShardId, None] = {}
        self._finished: dict[int, None] = {}
        self._splits: dict[int, SplitPlan] = {}
        self._finished_splits: dict[int, None] = {}
        self._merges: dict[int, MergePlan] = {}
        self._finished_merges: dict[int, None] = {}
        self._chosen: dict[str, int] = {}
        self._forgotten: dict[TableId, None] = {}
        self._coordinators: tuple[CoordinatorInfo, ...] = ()
        self._quotas: Quotas | None = None
        self._leader_zones: dict[str, str] | None = None
        self._backups: BackupTimes | None = None
        self._access: AccessPolicy | None = None
        self._retired: dict[bytes, bool] = {}
        self._version_floor: int | None = None
        self._protocol = state.protocol
        self._finished_protocol = 0
        self._role = state.map.role
        self._role_notes: RoleNotes | None = None
        self._closed_tables = state.closed_tables

    def node(self, node: NodeId) -> NodeInfo | None:
        """Return the node with pending changes. None: it is unknown or dropped."""
        if node in self._dropped_nodes:
            return None
        return self._nodes.get(node) or self._state.map.nodes.get(node)

    def nodes(self) -> list[NodeInfo]:
        """Return all nodes, including the pending changes."""
        current = self._state.map.nodes | self._nodes
        return [info for node, info in current.items() if node not in self._dropped_nodes]

    def changed_nodes(self) -> list[NodeInfo]:
        """Return the nodes that this changeset adds or changes."""
        return list(self._nodes.values())

    def shards(self) -> list[ShardDescriptor]:
        """Return all shards, including the pending changes."""
        return list(self.shards_by_id().values())

    def shards_by_id(self) -> dict[ShardId, ShardDescriptor]:
        """Return all shards by id in a new dictionary, including the pending changes."""
        current = self._state.map.shards | self._shards
        for shard in self._dropped_shards:
            current.pop(shard, None)
        return current

    @property
    def committed(self) -> IndexedMap:
        """The map without the pending changes."""
        return self._state.map

    def changed_shards(self) -> list[ShardId]:
        """Return the ids of the shards that this changeset adds, changes or drops."""
        return [*self._shards, *self._dropped_shards]

    def shards_among(self, candidates: Iterable[ShardId]) -> list[ShardDescriptor]:
        """Return these shards and all that this changeset changes, with pending changes, in the order of their ids.

        So an index of the committed map is enough to find all shards with some property.
        """
        return [info for shard in sorted({*candidates, *self._shards}) if (info := self.shard(shard)) is not None]

    def shards_on(self, node: NodeId) -> list[ShardDescriptor]:
        """Return the shards with a voter or learner on the node, with pending changes."""
        shards = self.shards_among(info.shard for info in self._state.map.shards_on(node))
        return [info for info in shards if any(member.node == node for member in members_of(info))]

    def voter_counts(self) -> Counter[NodeId]:
        """Return the number of voters on each node, with pending changes."""
        committed = self._state.map
        counts = committed.voter_counts.copy()
        replaced = committed.descriptors(set(self.changed_shards()))
        counts.subtract(voter.node for info in replaced for voter in info.membership.voters)
        counts.update(voter.node for info in self.shards_among(()) for voter in info.membership.voters)
        return counts

    def has_room(self, more_bytes: int = 0) -> bool:
        """Whether the map stays below MAP_BYTES_MAX with its new shards, its planned splits and `more_bytes`.

        The map must fit into one frame.
        """
        committed = self._state.map
        added = sum(encoded_bytes(info) for shard, info in self._shards.items() if shard not in committed.shards)
        planned = sum(2 * len(plan.split.at) + limits.SHARD_MAP_BYTES for plan in self.splits() if not plan.is_applied)
        return committed.bytes + added + planned + more_bytes < limits.MAP_BYTES_MAX

    def shard(self, shard: ShardId) -> ShardDescriptor | None:
        """Return the shard with pending changes. None: it is unknown or dropped."""
        if shard in self._dropped_shards:
            return None
        return self._shards.get(shard) or self._state.map.shards.get(shard)

    def operators(self) -> list[ReplacePlan]:
        """Return the replica plans with pending changes, oldest first."""
        current = self._state.operators | self._operators
        return [plan for number, plan in sorted(current.items()) if number not in self._finished]

    def operators_of(self, shard: ShardId) -> list[ReplacePlan]:
        """Return the replica plans of one shard with pending changes, oldest first."""
        if self._plans_by_shard is None:
            self._plans_by_shard = {}
            for number, plan in (self._state.operators | self._operators).items():
                self._plans_by_shard.setdefault(plan.shard, set()).add(number)
        numbers = sorted(self._plans_by_shard.get(shard, set()).difference(self._finished))
        return [self._operators.get(number) or self._state.operators[number] for number in numbers]

    def splits(self) -> list[SplitPlan]:
        """Return the split plans with pending changes, oldest first."""
        current = self._state.splits | self._splits
        return [plan for number, plan in sorted(current.items()) if number not in self._finished_splits]

    def tables(self) -> list[TableInfo]:
        """Return all tables, including the pending changes, oldest first."""
        current = self._state.map.tables | self._tables
        return [info for table, info in sorted(current.items()) if table not in self._dropped_tables]

    def replicas_of(self, info: ShardDescriptor) -> int:
        """Return the replica count of the shard's table."""
        table = self._tables.get(info.table) or self._state.map.tables[info.table]
        return table.replicas

    def delimiter_of(self, info: ShardDescriptor) -> bytes:
        """Return the delimiter of the shard's table; b"": none."""
        table = self._tables.get(info.table) or self._state.map.tables[info.table]
        return table.delimiter

    @property
    def tuning(self) -> ClusterSettings:
        """The cluster settings with pending changes."""
        return self._tuning or self._state.map.tuning

    @property
    def never_had_tables(self) -> bool:
        """Whether the committed state never had a table: the cluster is new. Pending tables do not count."""
        return self._state.counters.table == 1

    def has_table(self, name: str) -> bool:
        """Whether a table of that name exists or is pending."""
        return self._state.map.table(name) is not None or any(table.name == name for table in self._tables.values())

    def is_promised(self, name: str) -> bool:
        """Whether a complete staged table waits for this name, with pending changes."""
        found = [*self._state.map.staged.values(), *[staged(info.name) for info in self._tables.values()]]
        return any(one is not None and one.is_complete and one.target == name for one in found)

    def put_node(self, info: NodeInfo) -> None:
        """Add or replace a node."""
        if self.node(info.node) != info:
            self._nodes[info.node] = info

    def drop_node(self, node: NodeId) -> None:
        """Remove a node from the map."""
        self._dropped_nodes[node] = None

    def put_coordinators(self, wanted: Iterable[CoordinatorInfo]) -> None:
        """Replace the list of wanted coordinators."""
        self._coordinators = tuple(sorted(wanted, key=lambda info: info.name))

    def put_shard(self, info: ShardDescriptor) -> None:
        """Add or replace a shard."""
        if self.shard(info.shard) != info:
            self._shards[info.shard] = info

    def put_operator(self, plan: ReplacePlan) -> None:
        """Add or replace a replica plan."""
        if self._state.operators.get(plan.id) != plan or plan.id in self._operators:
            self._operators[plan.id] = plan
        if self._plans_by_shard is not None:
            self._plans_by_shard.setdefault(plan.shard, set()).add(plan.id)

    def finish(self, plan: ReplacePlan) -> None:
        """Remove a replica plan that is done or cancelled."""
        self._finished[plan.id] = None

    def put_split(self, plan: SplitPlan) -> None:
        """Add or replace a split plan."""
        if self._state.splits.get(plan.id) != plan or plan.id in self._splits:
            self._splits[plan.id] = plan

    def merges(self) -> list[MergePlan]:
        """Return the merge plans with pending changes, oldest first."""
        current = self._state.merges | self._merges
        return [plan for number, plan in sorted(current.items()) if number not in self._finished_merges]

    def put_merge(self, plan: MergePlan) -> None:
        """Add or replace a merge plan."""
        if self._state.merges.get(plan.id) != plan or plan.id in self._merges:
            self._merges[plan.id] = plan

    def finish_merge(self, plan: MergePlan) -> None:
        """Remove a merge plan that was committed or aborted."""
        self._finished_merges[plan.id] = None

    def setting(self, setting: Setting) -> int:
        """Return the value of a setting of the cluster, with pending changes."""
        return setting.of(msgspec.structs.asdict(self.tuning) | self._state.chosen | self._chosen)

    @property
    def early_size(self) -> int:
        """`CoordinatorState.early_size`, with pending changes."""
        return self._chosen.get(SPLIT_BYTES.name, self._state.early_size)

    def choose(self, setting: Setting, value: int) -> None:
        """Change a setting of the cluster."""
        if setting.row == MAP_ROW:
            tuning = msgspec.structs.replace(self.tuning, **{setting.name: setting.of({setting.name: value})})
            self._tuning = tuning if tuning != self._state.map.tuning else None
        elif (self._state.chosen | self._chosen).get(setting.name) != value:
            self._chosen[setting.name] = value
        if setting == ELECTION_MS:
            self.choose(LONGEST_ELECTION_MS, max(value, self.setting(LONGEST_ELECTION_MS)))

    @property
    def access(self) -> AccessPolicy:
        """The access policy with pending changes."""
        return self._access or self._state.access

    def put_access(self, policy: AccessPolicy) -> None:
        """Replace the access policy. It gets the version of this command, which no other policy has."""
        if policy != self.access:
            self._access = msgspec.structs.replace(policy, version=self._state.map.version + 1)

    def is_retired(self, digest: bytes) -> bool:
        """Whether the password with this digest is retired, with pending changes."""
        return self._retired.get(digest, digest in self._state.retired)

    def put_retired(self, digest: bytes, is_retired: bool) -> None:
        """Record whether a password is retired."""
        if is_retired != self.is_retired(digest):
            self._retired[digest] = is_retired

    @property
    def version_floor(self) -> int | None:
        """The version floor with pending changes. None: the state has none yet."""
        return self._state.version_floor if self._version_floor is None else self._version_floor

    def put_version_floor(self, version: int) -> None:
        """Set the version floor: no dropped table has given a row a version above this one."""
        if version != self.version_floor:
            self._version_floor = version

    def put_protocol(self, protocol: int) -> None:
        """Replace the recorded protocol of the cluster."""
        self._protocol = protocol

    def finish_upgrade(self, protocol: int) -> None:
        """Raise the finished protocol of the cluster. The last release cannot decode the resulting command."""
        assert self._state.map.finished < protocol <= self._protocol
        self._finished_protocol = protocol

    def put_role(self, role: ShardRole, notes: RoleNotes) -> None:
        """Replace the role of the cluster and its notes. The last release cannot decode the resulting command."""
        assert role >= self._state.map.role
        if role != self._state.map.role:
            self._finished_protocol = self._finished_protocol or self._state.map.finished or ROLES.since
        self._role, self._role_notes = role, notes

    def is_closed(self, table: TableId) -> bool:
        """Whether the table is among the closed tables, with pending changes."""
        return table in self._closed_tables

    def close_table(self, table: TableId) -> None:
        """Add the table to the closed tables, whose shards must be closed before the drop."""
        if table not in self._closed_tables:
            self._closed_tables += (table,)

    def put_leader_zones(self, zones: dict[str, str]) -> None:
        """Replace the zones that tables prefer for their leaders."""
        self._leader_zones = zones if zones != (self._state.leader_zones or {}) else None

    def put_backup_time(self, kind: str, time_s: int) -> None:
        """Set the time of the last backup of this kind."""
        times = self._state.backups | {kind: time_s}
        self._backups = times if times != self._state.backups else None

    def put_quotas(self, quotas: Iterable[Quota]) -> None:
        """Replace all quotas. They get the version of this command."""
        tables = tuple(sorted(quotas, key=lambda quota: quota.name))
        self._quotas = Quotas(self._state.map.version + 1, tables) if tables != self._state.quotas.tables else None

    def finish_split(self, plan: SplitPlan) -> None:
        """Remove a split plan that is done or cancelled."""
        self._finished_splits[plan.id] = None

    def add_table(self, table: TableInfo, settings: TableSettings) -> None:
        """Add a table. The caller adds its shards."""
        self._tables[table.table] = table
        self._settings[settings.table] = settings

    def put_table(self, table: TableInfo) -> None:
        """Replace a table."""
        if self._tables.get(table.table, self._state.map.tables.get(table.table)) != table:
            self._tables[table.table] = table

    def put_settings(self, settings: TableSettings) -> None:
        """Replace the stored creation request of a table."""
        self._settings[settings.table] = settings

    def drop_table(self, table: TableId) -> None:
        """Remove a table from the map. The caller removes its shards."""
        self._dropped_tables[table] = None
        self._closed_tables = tuple([other for other in self._closed_tables if other != table])

    def drop_shard(self, shard: ShardId) -> None:
        """Remove a shard from the map."""
        self._dropped_shards[shard] = None

    def drop_settings(self, table: TableId) -> None:
        """Remove the stored creation request of a table."""
        self._forgotten[table] = None

    def new_table(self) -> TableId:
        """Allocate and return a table id. The table itself is added by `add_table`."""
        self._next_table += 1
        return TableId(self._next_table - 1)

    def new_shard(self) -> ShardId:
        """Allocate and return a shard id. The shard itself is added by `put_shard`."""
        self._next_shard += 1
        return ShardId(self._next_shard - 1)

    def new_operator(self) -> int:
        """Return a new plan number."""
        self._next_operator += 1
        return self._next_operator - 1

    def new_member(self, node: NodeInfo) -> Member:
        """Return a new replica on the node's current data directory. Its id was never used before (rule 1)."""
        self._next_replica += 1
        return Member(ReplicaId(self._next_replica - 1), node.node, node.incarnation)

    def new_member_beside(self, member: Member) -> Member:
        """Return a new replica on the same node and data directory as an existing one."""
        self._next_replica += 1
        return Member(ReplicaId(self._next_replica - 1), member.node, member.incarnation)

    def command(self) -> MapCommand | None:
        """Return the map command with all changes. None: there are none."""
        counters = Counters(self._next_table, self._next_shard, self._next_replica, self._next_operator)
        delta = MapDelta(
            incarnation=self._state.map.incarnation,
            version=self._state.map.version + 1,
            tables=tuple(self._tables.values()),
            nodes=tuple(info for node, info in self._nodes.items() if node not in self._dropped_nodes),
            shards=tuple(info for shard, info in self._shards.items() if shard not in self._dropped_shards),
            dropped_tables=tuple(self._dropped_tables),
            dropped_nodes=tuple(self._dropped_nodes),
            dropped_shards=tuple(self._dropped_shards),
            tuning=self._tuning,
        )
        command = MapCommand(
            delta=finishing(delta, self._finished_protocol, self._role),
            counters=counters,
            operators=tuple(plan for number, plan in self._operators.items() if number not in self._finished),
            finished=tuple(self._finished),
            settings=tuple(self._settings.values()),
            forgotten=tuple(self._forgotten),
            splits=tuple(plan for number, plan in self._splits.items() if number not in self._finished_splits),
            finished_splits=tuple(self._finished_splits),
            coordinators=self._coordinators,
            merges=tuple(plan for number, plan in self._merges.items() if number not in self._finished_merges),
            finished_merges=tuple(self._finished_merges),
            access=self._access,
            retired=self._retired or None,
            quotas=self._quotas,
            leader_zones=self._leader_zones,
            backups=self._backups,
            version_floor=self._version_floor,
            protocol=self._protocol if self._protocol != self._state.protocol else None,
            closed_tables=self._closed_tables if self._closed_tables != self._state.closed_tables else None,
            **command_fields(self._chosen, self._state.chosen | self._chosen),
        )
        if self._role_notes is not None:
            return RoleCommand(**msgspec.structs.asdict(command), role_notes=self._role_notes)
        empty = MapCommand(MapDelta(delta.incarnation, delta.version), counters)
        return None if command == empty else command
