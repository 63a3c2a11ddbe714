"""Checks that no node or client misses a change of the shard map. Both are called followers of the map here.

At every version, each key of a table is in exactly one of its shards. The checker records the coordinator's map at each
version. A follower may have a newer descriptor of a single shard, from a redirect. It may also know of splits and
merges that are not yet published. It never knows less, and its map never goes back.
"""

from dataclasses import dataclass, field

from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shardmap.messages import NodeInfo, Partitioner, TableInfo
from zkv.core.shardmap.shard_map import DescriptorEpoch, ShardMap, descriptor_epoch
from zkv.core.shardmap.slots import slot_of, slot_start
from zkv.ids import NodeId, ShardId, TableId
from zkv.lab.sim.environment.world import InvariantViolation

_ProcessStart = tuple[str, int]  # a process and the number of its start


@dataclass(frozen=True, slots=True)
class _PublishedMap:
    """The coordinator's map at one version."""

    tables: dict[TableId, TableInfo]
    nodes: dict[NodeId, NodeInfo]
    shards: dict[ShardId, DescriptorEpoch]
    ranges: ShardMap = field(compare=False)  # used only to look up ranges


class MapChecker:
    """Remembers the maps that coordinators have published, and checks the map of each follower against them."""

    def __init__(self) -> None:
        self._published_maps: dict[tuple[int, int], _PublishedMap] = {}  # by incarnation and version
        self._term_published_us: dict[int, int] = {}  # when each coordinator term first published, in true us
        self._published: dict[str, tuple[int, int]] = {}
        self._seen: dict[_ProcessStart, tuple[int, int]] = {}
        self._epochs: dict[_ProcessStart, dict[ShardId, DescriptorEpoch]] = {}

    def coordinator(self, name: str, shard_map: ShardMap) -> None:
        """Record a coordinator's map if its version is new, and check it.

        Raises InvariantViolation if a table's shards overlap or leave gaps, or another coordinator had a different map
        at this version.
        """
        version = (shard_map.incarnation, shard_map.version)
        if version == self._published.get(name, (0, 0)):
            return
        self._published[name] = version
        _check_ranges(shard_map)
        known = self._published_maps.setdefault(version, _published_map(shard_map))
        if known != _published_map(shard_map):
            raise InvariantViolation(f"coordinators have two different maps of version {shard_map.version}")

    def map_lost(self) -> None:
        """Forget the terms of the coordinators. They have all lost their disks, so their terms begin anew."""
        self._term_published_us.clear()

    def published(self, name: str, term: int, now_us: int, as_of_us: int) -> None:
        """Record that a coordinator has broadcast in this term.

        Raises InvariantViolation if a later term had published before `as_of_us`, when the turn read the clock. A
        process may be paused between that reading and the broadcast. What it then sends is outdated and harmless.
        """
        later = [other for other, since_us in self._term_published_us.items() if other > term and since_us < as_of_us]
        if later:
            raise InvariantViolation(
                f"{name} publishes as the leader of term {term}, but term {max(later)} has published before"
            )
        self._term_published_us.setdefault(term, now_us)

    def follower(self, name: _ProcessStart, shard_map: ShardMap | None) -> None:
        """Raise InvariantViolation if a node's or client's map has gone back, or lacks a change of its version."""
        if shard_map is None:
            return
        version = (shard_map.incarnation, shard_map.version)
        before = self._seen.get(name)
        if version == before:
            return
        self._seen[name] = version
        if before is not None and before[0] == version[0] and before > version:
            raise InvariantViolation(f"{name[0]}: its map went back from version {before[1]} to {version[1]}")
        self._check_epochs(name, shard_map, restarted=before is None or before[0] != version[0])
        published = self._published_maps.get(version)
        if published is not None and not _matches(published, shard_map):
            raise InvariantViolation(
                f"{name[0]}: its map of version {version[1]} differs from the coordinator's: a change was missed"
            )

    def _check_epochs(self, name: _ProcessStart, shard_map: ShardMap, *, restarted: bool) -> None:
        epochs = self._epochs.get(name)
        if epochs is None or restarted:
            epochs = self._epochs[name] = {}
        for shard, info in shard_map.shards.items():
            now = descriptor_epoch(info)
            if epochs.get(shard, now) > now:
                raise InvariantViolation(f"{name[0]}: shard {shard} went back from {epochs[shard]} to {now} in its map")
            epochs[shard] = now


def _check_ranges(shard_map: ShardMap) -> None:
    """Raise InvariantViolation if the shards of a table overlap, leave a gap, or divide a slot of a hash table."""
    for table in shard_map.tables.values():
        shards = shard_map.shards_of(table.table)
        ends = [info.end for info in shards]
        if [info.start for info in shards] != [b"", *ends[:-1]] or ends[-1:] != [b""]:
            ranges = [(info.shard, info.start, info.end) for info in shards]
            raise InvariantViolation(
                f"version {shard_map.version}: the shards of table {table.name} overlap or leave gaps: {ranges}"
            )
        if table.partitioner == Partitioner.HASH and any(end != slot_start(slot_of(end)) for end in ends):
            raise InvariantViolation(f"version {shard_map.version}: a slot of table {table.name} is split: {ends}")


def _published_map(shard_map: ShardMap) -> _PublishedMap:
    shards = {shard: descriptor_epoch(info) for shard, info in shard_map.shards.items()}
    return _PublishedMap(dict(shard_map.tables), dict(shard_map.nodes), shards, ShardMap(shard_map.snapshot()))


def _matches(published: _PublishedMap, shard_map: ShardMap) -> bool:
    """Whether the follower's map has all of the coordinator's map, and adds only newer splits and merges."""
    if published.tables != shard_map.tables or published.nodes != shard_map.nodes:
        return False
    missing = any(not _is_kept(info, shard_map) for info in published.ranges.shards.values())
    unknown = any(not _is_newer(info, published.ranges) for info in shard_map.shards.values())
    return not missing and not unknown


def _is_kept(info: ShardDescriptor, shard_map: ShardMap) -> bool:
    """Whether the map has the published shard in the same or a later epoch, or a shard that has absorbed it."""
    known = shard_map.shards.get(info.shard)
    if known is not None:
        return descriptor_epoch(known) >= descriptor_epoch(info)
    successor = shard_map.locate(info.table, info.start)
    return successor is not None and successor.range_version > info.range_version


def _is_newer(info: ShardDescriptor, published: ShardMap) -> bool:
    """Whether `published` has the shard, or has a shard with a lower range version at the shard's start key."""
    parent = published.locate(info.table, info.start)
    return info.shard in published.shards or (parent is not None and parent.range_version < info.range_version)
