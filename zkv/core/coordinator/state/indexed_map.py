"""The coordinator's shard map, with sets and sums that each delta updates, so that no change visits all shards."""

from collections import Counter, deque
from collections.abc import Collection
from typing import Final

import msgspec

from zkv.core.shard.descriptor import ShardDescriptor, ShardState, leader_of, members_of
from zkv.core.shardmap.messages import MapDelta, MapSnapshot, TableInfo
from zkv.core.shardmap.shard_map import ShardMap
from zkv.core.staged_names import Staged, staged
from zkv.ids import NodeId, ReplicaId, ShardId, TableId

_JOURNAL_DELTAS: Final = 64

Change = tuple[ShardId, ShardDescriptor | None]  # a changed shard and its former descriptor; None: it is new

_encode = msgspec.msgpack.Encoder().encode


def encoded_bytes(info: ShardDescriptor | TableInfo) -> int:
    """Return the size of a shard or table in the encoded map."""
    return len(_encode(info))


class IndexedMap(ShardMap):
    """A map that only deltas change. Invariant: each index equals that of a map built from its snapshot.

    - `bytes`: the encoded size of all shards and tables.
    - `inactive`: the shards that are being created or dropped.
    - `irregular`: the shards with a learner, or with another number of voters than their table wants.
    - `members`: the shard of each voter and learner.
    - `voter_counts`, `leader_counts`: by node.
    - `accepting_nodes`: the number of nodes that accept replicas.
    - `staged`: the staged tables of restores.
    """

    def __init__(self, snapshot: MapSnapshot) -> None:
        super().__init__(snapshot)
        self.bytes = sum(map(encoded_bytes, self.tables.values()))
        self.inactive: set[ShardId] = set()
        self.irregular: set[ShardId] = set()
        self.members: dict[ReplicaId, ShardId] = {}
        self.voter_counts: Counter[NodeId] = Counter()
        self.leader_counts: Counter[NodeId] = Counter()
        self.accepting_nodes = sum(node.accepts_replicas for node in self.nodes.values())
        self.staged = self._staged_among(self.tables)
        self._on_disk: dict[NodeId, dict[int, set[ShardId]]] = {}  # by the node and incarnation of a member
        self._journal: deque[list[Change]] = deque(maxlen=_JOURNAL_DELTAS)
        for info in self.shards.values():
            self._update_indexes(None, info)

    def shards_on(self, node: NodeId) -> list[ShardDescriptor]:
        """Return the shards with a voter or learner on the node, in the order of their ids."""
        return self.descriptors({shard for shards in self._on_disk.get(node, {}).values() for shard in shards})

    def on_lost_disks(self) -> set[ShardId]:
        """Return the shards with a member on a data directory that no node of the map has."""
        found: set[ShardId] = set()
        for name, disks in self._on_disk.items():
            node = self.nodes.get(name)
            if node is None or len(disks) > 1 or node.incarnation not in disks:
                found.update(*[shards for disk, shards in disks.items() if node is None or disk != node.incarnation])
        return found

    def in_state(self, state: ShardState) -> list[ShardDescriptor]:
        """Return the shards in `state`, which must be CREATING or DROPPING, in the order of their ids."""
        return [info for info in self.descriptors(self.inactive) if info.state == state]

    def descriptors(self, shards: Collection[ShardId]) -> list[ShardDescriptor]:
        """Return the descriptors of these shards in the order of their ids. Shards that the map lacks are left out."""
        return [self.shards[shard] for shard in sorted(shards) if shard in self.shards]

    def changes_since(self, version: int) -> list[Change] | None:
        """Return each shard that was added, changed or dropped after that version, with its former descriptor.

        None: the journal of the last deltas does not cover that version.
        """
        count = self.version - version
        if not 0 <= count <= len(self._journal):
            return None
        return [change for age in range(count, 0, -1) for change in self._journal[-age]]

    def indexes(self) -> dict[str, object]:
        """Return all indexes by name, to compare them with those of a rebuilt map."""
        return {
            "bytes": self.bytes,
            "inactive": self.inactive,
            "irregular": self.irregular,
            "members": self.members,
            "voter_counts": +self.voter_counts,
            "leader_counts": +self.leader_counts,
            "accepting_nodes": self.accepting_nodes,
            "staged": self.staged,
            "on_disk": self._on_disk,
            "ranges": {table: self.shards_of(table) for table in self.tables},
        }

    def apply(self, delta: MapDelta) -> None:
        """Apply a delta as `ShardMap.apply` does, and update the indexes."""
        touched = {table.table for table in delta.tables}.union(delta.dropped_tables)
        before = {table: self.tables[table] for table in touched if table in self.tables}
        changed = {info.shard for info in delta.shards}.union(delta.dropped_shards)
        changed.update(info.shard for table in delta.dropped_tables for info in self.shards_of(table))
        changes = [(shard, self.shards.get(shard)) for shard in sorted(changed)]
        super().apply(delta)
        self._journal.append(changes)
        for shard, old in changes:
            self._update_indexes(old, self.shards.get(shard))
        self.bytes -= sum(map(encoded_bytes, before.values()))
        for table in touched & self.tables.keys():
            self._add_table(self.tables[table], before.get(table))
        if touched:
            self.staged = self._staged_among(touched.union(self.staged) & self.tables.keys())
        if delta.nodes or delta.dropped_nodes:
            self.accepting_nodes = sum(node.accepts_replicas for node in self.nodes.values())

    def _staged_among(self, tables: Collection[TableId]) -> dict[TableId, Staged]:
        return {table: one for table in sorted(tables) if (one := staged(self.tables[table].name)) is not None}

    def _add_table(self, table: TableInfo, before: TableInfo | None) -> None:
        self.bytes += encoded_bytes(table)
        if before is not None and before.replicas != table.replicas:
            shards = self.shards_of(table.table)
            self.irregular -= {info.shard for info in shards}
            self.irregular |= {info.shard for info in shards if self._is_irregular(info)}

    def _is_irregular(self, info: ShardDescriptor) -> bool:
        table = self.tables.get(info.table)
        return bool(info.membership.learners) or table is None or len(info.membership.voters) != table.replicas

    def _update_indexes(self, old: ShardDescriptor | None, new: ShardDescriptor | None) -> None:
        """Replace one descriptor in the indexes. Most changes, such as of the leader or the state, keep the members."""
        keeps_members = old is not None and new is not None and old.membership == new.membership
        if old is not None:
            self._count(old, -1)
            self.inactive.discard(old.shard)
            if not keeps_members:
                self._remove_members(old)
        if new is not None:
            self._count(new, 1)
            if new.state != ShardState.ACTIVE:
                self.inactive.add(new.shard)
            if not keeps_members:
                self._add_members(new)

    def _add_members(self, info: ShardDescriptor) -> None:
        if self._is_irregular(info):
            self.irregular.add(info.shard)
        for voter in info.membership.voters:
            self.voter_counts[voter.node] += 1
        for member in members_of(info):
            self.members[member.replica] = info.shard
            self._on_disk.setdefault(member.node, {}).setdefault(member.incarnation, set()).add(info.shard)

    def _remove_members(self, info: ShardDescriptor) -> None:
        self.irregular.discard(info.shard)
        for voter in info.membership.voters:
            self.voter_counts[voter.node] -= 1
        for member in members_of(info):
            self.members.pop(member.replica, None)
        for node, incarnation in {(member.node, member.incarnation): None for member in members_of(info)}:
            disks = self._on_disk[node]
            disks[incarnation].remove(info.shard)
            if not disks[incarnation]:
                del disks[incarnation]
            if not disks:
                del self._on_disk[node]

    def _count(self, info: ShardDescriptor, step: int) -> None:
        self.bytes += step * encoded_bytes(info)
        if leader := leader_of(info):
            self.leader_counts[leader] += step


class MapCursor:
    """The version up to which one reader has followed the changes of a map."""

    def __init__(self) -> None:
        self._map: IndexedMap | None = None
        self._version = 0

    def advance(self, shard_map: IndexedMap) -> list[Change] | None:
        """Return the shards that have changed since the last call, each with its former descriptor.

        None: any shard may have changed, because this is the first call for the map, or the last one is too long ago.
        """
        changes = shard_map.changes_since(self._version) if shard_map is self._map else None
        self._map, self._version = shard_map, shard_map.version
        return changes
