"""Replicated state of the coordinator group: the shard map, plans and settings.

Every log entry is one MapCommand with a delta of the map. A command has an
effect only if its delta follows the map's version, so commands of two leaders never mix. The state is stored in the
engine as rows under b"c".
"""

from typing import Final

import msgspec

from zkv import limits
from zkv.core.access.rules import AccessPolicy
from zkv.core.coordinator.state.indexed_map import IndexedMap
from zkv.core.coordinator.state.merge_plan import MergePlan
from zkv.core.coordinator.state.replace_plan import ReplacePlan
from zkv.core.coordinator.state.split_plan import SplitPlan
from zkv.core.coordinator.state.stored_settings import (
    chosen_in,
    decode_row,
    encode_rows,
    heartbeat_messages,
    settings_of_row,
)
from zkv.core.message import Message
from zkv.core.protocol.backups import BackupTimes
from zkv.core.protocol.coordinator_group import CoordinatorInfo
from zkv.core.protocol.election_time import ELECTION_MS_MAX, ElectionSetting
from zkv.core.protocol.quotas import Quotas
from zkv.core.protocol.roles import RoleNotes
from zkv.core.protocol.scrubbing import ScrubSettings
from zkv.core.protocol.settings import ELECTION_MS, LONGEST_ELECTION_MS, MAP_ROW, SPLIT_BYTES, Setting
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shard.key_layout import KvReader, WriteBatch, prefixed_key
from zkv.core.shard.roles import NO_ROLE, decode_role
from zkv.core.shardmap.messages import (
    AnyDelta,
    ClusterSettings,
    MapSnapshot,
    NodeInfo,
    Partitioner,
    TableInfo,
    finished_in,
    role_in,
)
from zkv.core.shardmap.recoveries import IDS_PER_RECOVERY, is_from_before_recovery
from zkv.core.shardmap.shard_map import newer_descriptor
from zkv.errors import BadFrame
from zkv.ids import NodeId, TableId

_META: Final = b"cm"
_GROUP: Final = b"cc"
_TABLE, _NODE, _SHARD, _OPERATOR, _SETTINGS, _SPLIT = b"ct", b"cn", b"cs", b"co", b"cg", b"cp"
_MERGE: Final = b"cj"
_ACCESS: Final = b"ca"
_VERSION_FLOOR: Final = b"cv"
_QUOTAS: Final = b"ck"
_LEADER_ZONES: Final = b"ci"
_BACKUPS: Final = b"cz"
_PROTOCOL: Final = b"cf"
_FINISHED: Final = b"cF"
_CLOSED_TABLES: Final = b"cd"
_RETIRED: Final = b"cR"
_ROLE, _ROLE_NOTES = b"cS", b"cN"
_START, _END = b"c", b"d"
DROPPED_SETTINGS_MAX: Final = 256  # creation requests of dropped tables, kept to recognise a late retry


class Counters(Message, frozen=True, gc=False):
    """The next id of each kind. No id is used twice (rule 1)."""

    table: int = 1
    shard: int = 1  # 0 is the coordinator group
    replica: int = 1
    operator: int = 1


def first_id_after(highest: int) -> int:
    """Return the first id after a recovery of the map: a multiple of IDS_PER_RECOVERY, at least that far above.

    The lost coordinator may have assigned ids that no node has reported.
    """
    return (-(-highest // IDS_PER_RECOVERY) + 1) * IDS_PER_RECOVERY


class TableSettings(Message, frozen=True, gc=False):
    """The creation request of a table, to recognise a retry. It is kept for a while after the drop."""

    table: TableId
    name: str
    nonce: int
    partitioner: Partitioner
    replicas: int
    shards: int
    splits: tuple[bytes, ...]
    dropped: bool = False


class MapCommand(Message, frozen=True, gc=False):
    """One entry of the coordinators' log. Only the first one sets `cluster`. `counters` are the values after it.

    `stored_settings` says which fields hold settings of the cluster.
    """

    delta: AnyDelta
    counters: Counters
    cluster: int = 0
    operators: tuple[ReplacePlan, ...] = ()
    finished: tuple[int, ...] = ()  # numbers of finished replica plans
    settings: tuple[TableSettings, ...] = ()
    forgotten: tuple[TableId, ...] = ()  # tables dropped long ago; their settings are removed
    splits: tuple[SplitPlan, ...] = ()
    finished_splits: tuple[int, ...] = ()  # numbers of finished split plans
    coordinators: tuple[CoordinatorInfo, ...] = ()  # the wanted coordinators; (): unchanged
    split_bytes: int | None = None
    merges: tuple[MergePlan, ...] = ()
    finished_merges: tuple[int, ...] = ()  # numbers of committed or aborted merge plans
    merge_bytes: int | None = None
    split_requests: int | None = None
    cold_ms: int | None = None
    hot_ms: int | None = None
    access: AccessPolicy | None = None
    version_floor: int | None = None
    quotas: Quotas | None = None
    gathers: bool | None = None
    spreads: bool | None = None  # Nothing reads this field, but stored entries have its position.
    backups: BackupTimes | None = None
    protocol: int | None = None
    closed_tables: tuple[TableId, ...] | None = None
    scrub: ScrubSettings | None = None
    election: ElectionSetting | None = None
    leader_zones: dict[str, str] | None = None
    chosen: dict[str, int] | None = None
    retired: dict[bytes, bool] | None = None  # digests of passwords; False: a restore has brought it back

    def chosen_settings(self) -> dict[str, int]:
        """Return the settings that this command stores outside the map, by name."""
        return chosen_in(msgspec.structs.asdict(self))


class RoleCommand(MapCommand, frozen=True, gc=False):
    """A command that also stores the notes of the role. The last release cannot decode it."""

    role_notes: RoleNotes | None = None


class _Meta(Message, frozen=True, gc=False):
    incarnation: int
    version: int
    cluster: int
    counters: Counters


encode: Final = msgspec.msgpack.Encoder().encode
_command = msgspec.msgpack.Decoder(MapCommand)
_role_command = msgspec.msgpack.Decoder(RoleCommand)
_meta = msgspec.msgpack.Decoder(_Meta)
_table = msgspec.msgpack.Decoder(TableInfo)
_node = msgspec.msgpack.Decoder(NodeInfo)
_shard = msgspec.msgpack.Decoder(ShardDescriptor)
_operator = msgspec.msgpack.Decoder(ReplacePlan)
_settings = msgspec.msgpack.Decoder(TableSettings)
_split = msgspec.msgpack.Decoder(SplitPlan)
_merge = msgspec.msgpack.Decoder(MergePlan)
_tuning = msgspec.msgpack.Decoder(ClusterSettings)
_group = msgspec.msgpack.Decoder(tuple[CoordinatorInfo, ...])
_quotas = msgspec.msgpack.Decoder(Quotas)
_backups = msgspec.msgpack.Decoder(BackupTimes)
_closed_tables = msgspec.msgpack.Decoder(tuple[TableId, ...])
_access = msgspec.msgpack.Decoder(AccessPolicy)


def decode_command(payload: bytes) -> MapCommand:
    """Decode the payload of a log entry. Raises BadFrame if it is invalid."""
    try:
        command = _role_command.decode(payload)
        return command if command.role_notes is not None else _command.decode(payload)
    except ValueError as error:
        raise BadFrame(str(error)) from error


class CoordinatorState:
    """The shard map, plans, counters and settings after the last applied command.

    Version 0 is the state before the first command, which sets the cluster's id and the map's incarnation. Replicas
    that applied the same commands hold the same state.

    `operators`, `splits` and `merges` have the plans in progress, by number. `counters` has the next id of each kind.
    `settings` has the request that created each table, so that a retry is recognised.
    """

    def __init__(self) -> None:
        self.map = IndexedMap(MapSnapshot(0, 0, 0, (), (), (), (), ()))
        self.counters = Counters()
        self.operators: dict[int, ReplacePlan] = {}
        self.settings: dict[TableId, TableSettings] = {}
        self.splits: dict[int, SplitPlan] = {}
        self.coordinators: dict[NodeId, CoordinatorInfo] = {}  # the wanted members of the coordinator group
        self.merges: dict[int, MergePlan] = {}
        self.chosen: dict[str, int] = {}  # the settings outside the map that an operator has set, even to the default
        self.heartbeat_settings: list[Message] = []  # follows from `chosen`
        self.access = AccessPolicy()
        self.retired: set[bytes] = set()  # digests of the retired passwords, see `admin.users`
        self.quotas = Quotas()
        self.leader_zones: dict[str, str] | None = None  # by table name; None: an operator has never set one
        self.backups: BackupTimes = {}
        self.version_floor: int | None = None  # see `first_versions`
        self.role_notes = RoleNotes()
        self.protocol = 0  # see `admin.cluster_protocol`
        self.closed_tables: tuple[TableId, ...] = ()  # in the map, and dropped through `operators.closing`

    @classmethod
    def load(cls, rows: KvReader) -> "CoordinatorState":
        """Load the state from its rows. Raises ValueError for an unknown row."""
        state = cls()
        tables: list[TableInfo] = []
        nodes: list[NodeInfo] = []
        shards: list[ShardDescriptor] = []
        meta, tuning, finished, role = _Meta(0, 0, 0, Counters()), ClusterSettings(), 0, NO_ROLE
        for key, value in rows.scan(_START, _END):
            match key[:2]:
                case b"cm":
                    meta = _meta.decode(value)
                case b"cj":
                    merge = _merge.decode(value)
                    state.merges[merge.id] = merge
                case b"cu":
                    tuning = _tuning.decode(value)
                case b"cc":
                    state.coordinators = {info.name: info for info in _group.decode(value)}
                case b"ca":
                    state.access = _access.decode(value)
                case b"cR":
                    state.retired.add(key[2:])
                case b"ck":
                    state.quotas = _quotas.decode(value)
                case b"ci":
                    state.leader_zones = msgspec.msgpack.decode(value, type=dict[str, str])
                case b"cr":  # This row holds a flag on which nothing depends.
                    pass
                case b"cz":
                    state.backups = _backups.decode(value)
                case b"cf":
                    state.protocol = value[0]
                case b"cF":
                    finished = value[0]
                case b"cS":
                    role = decode_role(value)
                case b"cN":
                    state.role_notes = msgspec.msgpack.decode(value, type=RoleNotes)
                case b"cd":
                    state.closed_tables = _closed_tables.decode(value)
                case b"cv":
                    state.version_floor = int.from_bytes(value, "big")
                case b"ct":
                    tables.append(_table.decode(value))
                case b"cn":
                    nodes.append(_node.decode(value))
                case b"cs":
                    shards.append(_shard.decode(value))
                case b"co":
                    operator = _operator.decode(value)
                    state.operators[operator.id] = operator
                case b"cg":
                    settings = _settings.decode(value)
                    state.settings[settings.table] = settings
                case b"cp":
                    split = _split.decode(value)
                    state.splits[split.id] = split
                case _ if settings_of_row(key):
                    state._choose(decode_row(key, value))
                case kind:
                    raise ValueError(f"unknown kind of coordinator row: {kind!r}")
        everything = (tuple(tables), tuple(nodes), tuple(shards), tuning)
        state.map = IndexedMap(MapSnapshot(meta.incarnation, meta.version, meta.cluster, (), (), *everything))
        state.map.finished, state.map.role = finished, role
        state.counters = meta.counters
        state._publish_addresses()
        return state

    def replace_with(self, other: "CoordinatorState") -> None:
        """Take over the content of another state, which is not used afterwards.

        A snapshot replaces the state this way.
        """
        if not other.coordinators:  # the coordinator group has not applied its first command yet
            other.map.coordinators, other.map.publishers = self.map.coordinators, self.map.publishers
        vars(self).update(vars(other))

    def follows(self, command: MapCommand) -> bool:
        """Whether the command takes effect: it follows the map's version in the same incarnation, or is the first one.

        The first version is 1, or above all earlier ones if the map was recovered.
        """
        delta = command.delta
        if self.map.version == 0:
            return command.cluster != 0
        return delta.version == self.map.version + 1 and delta.incarnation == self.map.incarnation

    def apply(self, command: MapCommand) -> bool:
        """Apply the command and return True, or return False without a change if `follows` rejects it."""
        if not self.follows(command):
            return False
        if self.map.version == 0:
            self.map.incarnation = command.delta.incarnation
            self.map.version = command.delta.version - 1
            self.map.cluster = command.cluster
        self.map.apply(command.delta)
        self.counters = command.counters
        for operator in command.operators:
            self.operators[operator.id] = operator
        for done in command.finished:
            self.operators.pop(done, None)
        for settings in command.settings:
            self.settings[settings.table] = settings
        for table in command.forgotten:
            self.settings.pop(table, None)
        for split in command.splits:
            self.splits[split.id] = split
        for done in command.finished_splits:
            self.splits.pop(done, None)
        if command.coordinators:
            self.coordinators = {info.name: info for info in command.coordinators}
            self._publish_addresses()
        for merge in command.merges:
            self.merges[merge.id] = merge
        for done in command.finished_merges:
            self.merges.pop(done, None)
        self._choose(command.chosen_settings())
        self.access = command.access or self.access
        for digest, is_retired in (command.retired or {}).items():
            (self.retired.add if is_retired else self.retired.discard)(digest)
        self.quotas = command.quotas or self.quotas
        self.backups = command.backups or self.backups
        if command.leader_zones is not None:
            self.leader_zones = command.leader_zones
        if command.version_floor is not None:
            self.version_floor = command.version_floor
        if command.protocol is not None:
            self.protocol = command.protocol
        if command.closed_tables is not None:
            self.closed_tables = command.closed_tables
        if isinstance(command, RoleCommand):
            self.role_notes = command.role_notes or self.role_notes
        return True

    def _choose(self, values: dict[str, int]) -> None:
        if values:
            self.chosen |= values
            self.heartbeat_settings = heartbeat_messages(self.chosen)

    def stored_settings(self) -> dict[str, int]:
        """Return the settings of the map and the chosen ones, by name."""
        return msgspec.structs.asdict(self.map.tuning) | self.chosen

    def setting(self, setting: Setting) -> int:
        """Return the present value of a setting of the cluster."""
        return setting.of(self.stored_settings() if setting.row == MAP_ROW else self.chosen)

    @property
    def is_split_size_set(self) -> bool:
        """Whether an operator has set the split size, even to its default."""
        return SPLIT_BYTES.name in self.chosen

    @property
    def election_ms(self) -> int:
        """The cluster's setting of the election timeout."""
        return self.setting(ELECTION_MS)

    @property
    def node_down_ms(self) -> int:
        """After this time without heartbeats, a node is marked down. It grows with the election timeout."""
        return limits.NODE_DOWN_MS + self.election_ms - limits.ELECTION_MS_MIN

    @property
    def longest_promise_ms(self) -> int:
        """No lease of a shard lasts this long, whichever setting its nodes have. A lost map may have had any."""
        if is_from_before_recovery(0, self.counters.shard):
            return ELECTION_MS_MAX
        return self.setting(LONGEST_ELECTION_MS)

    @property
    def early_size(self) -> int:
        """The size from which a shard may split to spread its rows. The default split size is too large for that."""
        size = self.setting(SPLIT_BYTES)
        return size if self.is_split_size_set else min(size, limits.EARLY_SPLIT_BYTES)

    def dropped_tables(self) -> set[TableId]:
        """Return the ids of the tables that were dropped, except those dropped long ago."""
        return {settings.table for settings in self.settings.values() if settings.dropped}

    def _publish_addresses(self) -> None:
        """Copy the addresses of the wanted coordinators into the map, if the state has any."""
        if self.coordinators:
            self.map.coordinators = tuple(info.address for info in self.coordinators.values())
            self.map.publishers = tuple(info.publish for info in self.coordinators.values())

    def changes(self, command: MapCommand) -> WriteBatch:
        """Return the rows that the command changes, computed before it is applied. Empty: it has no effect."""
        if not self.follows(command):
            return {}
        delta = command.delta
        cluster = command.cluster if self.map.version == 0 else self.map.cluster
        changes: WriteBatch = {_META: encode(_Meta(delta.incarnation, delta.version, cluster, command.counters))}
        if delta.tuning is not None:
            changes[MAP_ROW] = encode(delta.tuning)
        changes.update((prefixed_key(_TABLE, info.table), encode(info)) for info in delta.tables)
        changes.update((_NODE + info.node.encode(), encode(info)) for info in delta.nodes)
        current = self.map.shards
        shards = (newer_descriptor(info, current.get(info.shard, info)) for info in delta.shards)
        changes.update((prefixed_key(_SHARD, info.shard), encode(info)) for info in shards)
        changes.update((prefixed_key(_TABLE, table), None) for table in delta.dropped_tables)
        changes.update((_NODE + node.encode(), None) for node in delta.dropped_nodes)
        changes.update((prefixed_key(_SHARD, shard), None) for shard in delta.dropped_shards)
        changes.update((prefixed_key(_OPERATOR, plan.id), encode(plan)) for plan in command.operators)
        changes.update((prefixed_key(_OPERATOR, number), None) for number in command.finished)
        changes.update((prefixed_key(_SETTINGS, settings.table), encode(settings)) for settings in command.settings)
        changes.update((prefixed_key(_SETTINGS, table), None) for table in command.forgotten)
        changes.update((prefixed_key(_SPLIT, split.id), encode(split)) for split in command.splits)
        changes.update((prefixed_key(_SPLIT, number), None) for number in command.finished_splits)
        if command.coordinators:
            changes[_GROUP] = encode(command.coordinators)
        changes.update((prefixed_key(_MERGE, merge.id), encode(merge)) for merge in command.merges)
        changes.update((prefixed_key(_MERGE, number), None) for number in command.finished_merges)
        if command.quotas is not None:
            changes[_QUOTAS] = encode(command.quotas)
        if command.leader_zones is not None:
            changes[_LEADER_ZONES] = encode(command.leader_zones)
        if command.backups is not None:
            changes[_BACKUPS] = encode(command.backups)
        if command.access is not None:
            changes[_ACCESS] = encode(command.access)
        changes.update((_RETIRED + key, b"\1" if is_set else None) for key, is_set in (command.retired or {}).items())
        if command.version_floor is not None:
            changes[_VERSION_FLOOR] = command.version_floor.to_bytes(8, "big")
        if command.protocol is not None:
            changes[_PROTOCOL] = bytes([command.protocol])
        if finished := finished_in(delta):
            changes[_FINISHED] = bytes([finished])
        if role_in(delta).epoch:
            changes[_ROLE] = encode(role_in(delta))
        if isinstance(command, RoleCommand):
            changes[_ROLE_NOTES] = encode(command.role_notes)
        if command.closed_tables is not None:
            changes[_CLOSED_TABLES] = encode(command.closed_tables)
        changes.update(encode_rows(command.chosen_settings()))
        return changes
