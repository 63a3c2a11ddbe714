"""Keeps a copy of the shard map up to date from broadcasts, some of which may be lost (rule 25).

While a snapshot is awaited, deltas are buffered and then applied to it. A snapshot that does not connect to the
buffered deltas is refused and requested again. The follower requests a snapshot only after a gap, so there is no
polling.
"""

from typing import Final

from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shardmap.database_drops import DatabaseDrops
from zkv.core.shardmap.messages import CoordinatorAddresses, MapDelta, MapSnapshot, MapVersion
from zkv.core.shardmap.recoveries import is_from_before_recovery
from zkv.core.shardmap.shard_map import ShardMap

BUFFERED_DELTAS_MAX: Final = 1_024


class MapFollower:
    """One process's copy of the shard map. The owner requests a snapshot while `wants_snapshot` is true.

    Invariants: within one incarnation `map.version` never falls. `_buffer` holds consecutive versions of
    `_incarnation`. The first of them connects to each snapshot of version `_min_version` or later.
    """

    def __init__(self, *, buffered_max: int = BUFFERED_DELTAS_MAX) -> None:
        self.map: ShardMap | None = None
        self.snapshots_refused = 0  # too old, or of another coordinator group: requested again
        self.drops = DatabaseDrops()
        self._buffered_max = buffered_max
        self._wants_snapshot = True
        self._incarnation: int | None = None  # of the last broadcast; None: there was none yet
        self._min_version = 0  # a snapshot below this version would leave a gap
        self._buffer: list[MapDelta] = []
        self._addresses_version = 0  # map version as of which the coordinator addresses are known

    @property
    def wants_snapshot(self) -> bool:
        """Whether a snapshot must be requested: at the start, after a gap, and in a new incarnation."""
        return self._wants_snapshot

    @property
    def finished(self) -> int:
        """The finished protocol, which says which `new_forms` may be stored. 0: it is unknown."""
        return self.map.finished if self.map is not None else 0

    def voters_of(self, info: ShardDescriptor) -> int:
        """Return how many voters a write level counts: the shard's, but at most its table's replica count.

        During moves a shard has one or two more (rule 18).
        """
        voters, table = len(info.membership.voters), self.map.tables.get(info.table) if self.map is not None else None
        return voters if table is None else min(voters, table.replicas)

    def is_superseded(self, other: MapDelta | MapVersion | MapSnapshot) -> bool:
        """Whether `other` is from coordinators that a recovery has replaced, and that have returned (rule 84)."""
        return self.map is not None and is_from_before_recovery(other.version, self.map.version)

    def is_superseded_by(self, version: int) -> bool:
        """Whether a map of this version comes from a later recovery than this copy (rule 84)."""
        return self.map is not None and is_from_before_recovery(self.map.version, version)

    def on_broadcast(self, message: MapDelta | MapVersion | CoordinatorAddresses) -> None:
        """Apply a broadcast to the map, or buffer a delta while a snapshot is awaited. Old ones are ignored.

        After a gap or a new incarnation, `wants_snapshot` becomes true.
        """
        if isinstance(message, CoordinatorAddresses):
            self._set_addresses(message)
            return
        if message.incarnation != self._incarnation:
            if self.is_superseded(message):
                return
            self._start_over(message.incarnation, min_version=0)
        if isinstance(message, MapVersion):
            self._on_map_version(message)
        elif self._wants_snapshot:
            self._buffer_delta(message)
        else:
            self._follow(message)

    def on_snapshot(self, snapshot: MapSnapshot) -> None:
        """Replace the map by a snapshot, requested or not, and apply the buffered deltas to it.

        A snapshot that is too old, or of another coordinator group than the broadcasts, is refused.
        """
        if self.is_superseded(snapshot):
            self.snapshots_refused += 1
            return
        if snapshot.incarnation != self._incarnation and self.is_superseded_by(snapshot.version):
            self._start_over(snapshot.incarnation, min_version=0)  # the replaced coordinators may still broadcast
        if self._incarnation is None:
            self._incarnation = snapshot.incarnation
        if snapshot.incarnation != self._incarnation:
            self._refuse(snapshot)
            return
        if snapshot.version < self._min_version or self._is_older_than_map(snapshot):
            self.snapshots_refused += 1
            return
        self._adopt(snapshot)

    def _set_addresses(self, message: CoordinatorAddresses) -> None:
        """Store the addresses of the coordinators and publishers in the map.

        If there is no map yet, the map has another incarnation, or newer addresses are known, the message is ignored.
        """
        held = self.map
        if held is not None and held.incarnation == message.incarnation and message.version >= self._addresses_version:
            self._addresses_version = message.version
            held.coordinators, held.publishers = message.coordinators, message.publishers

    def _adopt(self, snapshot: MapSnapshot) -> None:
        old, new_map = self.map, ShardMap(snapshot)
        if old is not None and old.incarnation == new_map.incarnation:
            new_map.merge_reports(old.shards.values())  # descriptors from redirects may be newer than the snapshot
        if old is not None:
            self.drops.replaced(old, new_map)
        if old is not None and old.cluster == new_map.cluster:
            new_map.finished = max(new_map.finished, old.finished)  # a recovered map can lack it
        for delta in self._buffer:
            if delta.version > new_map.version:
                self.drops.before_delta(new_map, delta)
                new_map.apply(delta)
        self.map = new_map
        self._addresses_version = snapshot.version
        self._wants_snapshot, self._min_version = False, 0
        self._buffer.clear()

    def _refuse(self, snapshot: MapSnapshot) -> None:
        """Refuse a snapshot from another coordinator group than the one that broadcasts.

        If this copy was up to date, the snapshot may come from a newer coordinator group, so another snapshot is
        requested. The map stays until that second snapshot confirms the change, because a late duplicate from an old
        coordinator group must not replace it. The next broadcast shows which coordinator group is current.
        """
        self.snapshots_refused += 1
        if not self._wants_snapshot:
            self._start_over(snapshot.incarnation, min_version=snapshot.version)

    def _is_older_than_map(self, snapshot: MapSnapshot) -> bool:
        held = self.map
        return held is not None and held.incarnation == snapshot.incarnation and snapshot.version < held.version

    def _follow(self, delta: MapDelta) -> None:
        held = self.map
        assert held is not None, "only a follower without a map waits for its first snapshot"
        if delta.version == held.version + 1:
            self.drops.before_delta(held, delta)
            held.apply(delta)
        elif delta.version > held.version:
            self._want_from(delta)

    def _buffer_delta(self, delta: MapDelta) -> None:
        if self._newest_version() >= delta.version:
            return
        if not self._buffer or delta.version != self._buffer[-1].version + 1:
            self._want_from(delta)
        elif len(self._buffer) >= self._buffered_max:
            self._start_over(delta.incarnation, min_version=delta.version)
        else:
            self._buffer.append(delta)

    def _on_map_version(self, message: MapVersion) -> None:
        if message.version > self._newest_version():
            self._start_over(message.incarnation, min_version=message.version)

    def _newest_version(self) -> int:
        """Return the newest map version that this copy has, or will have after the awaited snapshot. -1: none."""
        if self._buffer:
            return self._buffer[-1].version
        held = self.map
        version = held.version if held is not None and held.incarnation == self._incarnation else -1
        return max(version, self._min_version if self._wants_snapshot else -1)

    def _want_from(self, delta: MapDelta) -> None:
        self._wants_snapshot = True
        self._buffer = [delta]
        self._min_version = delta.version - 1

    def _start_over(self, incarnation: int, *, min_version: int) -> None:
        self._incarnation = incarnation
        self._wants_snapshot = True
        self._buffer = []
        self._min_version = min_version
