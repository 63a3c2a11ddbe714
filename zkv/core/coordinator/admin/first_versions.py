"""Chooses the first row version of a new table: above all versions of earlier tables with its name (rule 37).

The replicated state has one number, the version floor: no dropped table has given a version above it. It exists from
the moment at which the map has a node. A shard begins to count at the range version that it is created with,
so all its replicas agree on the first version, also after a recovery of the map.
"""

from collections.abc import Sequence
from typing import Final

from zkv.core.coordinator.nodes.liveness import Liveness
from zkv.core.coordinator.state.changeset import Changeset
from zkv.core.coordinator.state.indexed_map import IndexedMap
from zkv.core.coordinator.state.state import DROPPED_SETTINGS_MAX, CoordinatorState
from zkv.core.protocol.messages import CreateTable, NodeHeartbeat, ReplicaDeleted, VersionedDeletion, VersionedHeartbeat
from zkv.core.protocol.staging import StageTable
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shard.recovery import UNKNOWN_VERSIONS
from zkv.core.shardmap.messages import NodeInfo
from zkv.core.shardmap.recoveries import IDS_PER_RECOVERY
from zkv.core.staged_names import final_name
from zkv.ids import NodeId, TableId

_VERSIONS_PER_ID_BLOCK: Final = 16 * UNKNOWN_VERSIONS  # each recovery of the map skips at least one block of ids
STAGING_GAP: Final = 1 << 37  # a staged table begins so far above the table that it replaces, which still takes writes


def first_version_of(shard_map: IndexedMap, table: TableId) -> int:
    """Return about the first row version of a table. Each split and merge of its first shard adds a little."""
    info = shard_map.locate(table, b"")
    return 0 if info is None else info.range_version


def highest_first_version(shard_map: IndexedMap, name: str, *, besides: int = 0) -> int:
    """Return the highest first version among the tables that have this name or are staged for it."""
    tables = [table for table, one in shard_map.staged.items() if one.target == name and table != besides]
    if (present := shard_map.table(name)) is not None:
        tables.append(present.table)
    return max([first_version_of(shard_map, table) for table in tables], default=0)


class FirstVersions:
    """Keeps the version floor above the row versions of dropped tables, and starts new tables above it."""

    def __init__(self, state: CoordinatorState, liveness: Liveness) -> None:
        self._state = state
        self._liveness = liveness
        self._reported = 0  # the highest version of a deleted replica
        self._has_reported: set[NodeId] = set()

    def record(self, message: NodeHeartbeat | ReplicaDeleted) -> None:
        """Keep the highest version of a deleted replica that a node reports, and which nodes have sent a heartbeat.

        The first heartbeats of a node carry that version, unless it is 0.
        """
        if isinstance(message, VersionedHeartbeat | VersionedDeletion):
            self._reported = max(self._reported, message.highest_version)
        if isinstance(message, NodeHeartbeat) and message.node in self._liveness.connections:
            self._has_reported.add(message.node)

    def begin(self, changeset: Changeset) -> None:
        """Add the version floor to a state without one, once it has a node. Versions of earlier drops are unknown.

        The floor of a lost map may have skipped versions too, so each recovery begins far above the one before.
        """
        if changeset.version_floor is None and changeset.nodes():
            had_drops = self._was_recovered or bool(self._state.dropped_tables())
            lost_floor = self._state.counters.table // IDS_PER_RECOVERY * _VERSIONS_PER_ID_BLOCK
            changeset.put_version_floor(max(self._reported, lost_floor) + UNKNOWN_VERSIONS if had_drops else 0)

    def table_dropped(self, changeset: Changeset, shards: Sequence[ShardDescriptor], *, is_known: bool) -> None:
        """Raise the version floor, if there is one, above the row versions of a dropped table with these shards.

        Without `is_known`, nodes have not reported all of those versions, so the floor skips UNKNOWN_VERSIONS more.
        """
        if changeset.version_floor is not None:
            highest = max([self._reported, *(info.range_version for info in shards)])
            changeset.put_version_floor(max(changeset.version_floor, highest + (0 if is_known else UNKNOWN_VERSIONS)))

    def of_new_table(self, changeset: Changeset, request: CreateTable, nodes: Sequence[NodeInfo]) -> int | None:
        """Return the first row version of a new table: above the floor if the name may have been used, and else 1.

        It is also 1 while the state has no floor. None: the caller must wait, because one of `nodes` has not
        registered. If the map was ever recovered, each of them must also have sent a heartbeat, which carries its
        highest version. A staged table begins STAGING_GAP above the floor and above all tables for its final name.
        """
        floor = changeset.version_floor
        if not isinstance(request, StageTable) and (floor is None or not self._may_have_existed(request.name)):
            return 1
        are_connected = all(node.node in self._liveness.connections for node in nodes)
        is_floor_stale = self._was_recovered and not self._has_reported.issuperset([node.node for node in nodes])
        if not are_connected or is_floor_stale:
            return None
        highest = max(floor or 0, self._reported)
        if isinstance(request, StageTable):
            others = highest_first_version(self._state.map, final_name(request.name))
            return max(highest, others, request.highest_version) + STAGING_GAP
        return highest + 1

    @property
    def _was_recovered(self) -> bool:
        return self._state.counters.table >= IDS_PER_RECOVERY

    def _may_have_existed(self, name: str) -> bool:
        """Whether a dropped table may have had this name.

        That is so for every name if the list of dropped names is full, or if the map was ever recovered.
        """
        dropped = [settings.name for settings in self._state.settings.values() if settings.dropped]
        return name in dropped or len(dropped) >= DROPPED_SETTINGS_MAX or self._was_recovered
