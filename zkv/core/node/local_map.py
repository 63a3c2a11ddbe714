"""The shard map that a node returns to clients, with splits, merges and leaders that no coordinator has published."""

from collections.abc import Iterable

import msgspec

from zkv.core.multiraft.multiraft import LocalReplica
from zkv.core.node.refusals import local_descriptor
from zkv.core.node.registration import NodeIdentity
from zkv.core.protocol.messages import AdminError, MapAnswer, answer_with_map
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shard.key_layout import KvReader, WriteBatch
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shardmap.messages import AnySnapshot, MapSnapshot, NodeAdminState
from zkv.core.shardmap.shard_map import ShardMap

_MAP_ROW = b"m"
_decoder: msgspec.msgpack.Decoder[MapSnapshot] = msgspec.msgpack.Decoder(AnySnapshot)


def map_answer(
    request: int, held: ShardMap | None, hosted: Iterable[LocalReplica[ShardStateMachine]]
) -> MapAnswer | AdminError:
    """Return the reply to a client's request for the shard map."""
    if held is None:
        return AdminError(request, "Unavailable", "this node has no shard map yet", 0)
    return answer_with_map(request, local_map(held, hosted))


def local_map(held: ShardMap, hosted: Iterable[LocalReplica[ShardStateMachine]]) -> MapSnapshot:
    """Return the shard map `held`, updated with the newer ranges and leaders that the local replicas know.

    A frozen replica is skipped, because its merge may delete it.
    """
    serving = [(one, one.machine) for one in hosted if one.machine is not None]
    own = [local_descriptor(one, machine) for one, machine in serving if machine.merging.state.frozen is None]
    return with_newer_ranges(held, own)


def contains_node(held: ShardMap | None, me: NodeIdentity) -> bool:
    """Whether the map contains the node with its present data directory, and does not mark it as removed."""
    info = held.nodes.get(me.node) if held is not None else None
    return info is not None and info.incarnation == me.incarnation and info.admin_state != NodeAdminState.REMOVED


def shows_removal(held: ShardMap | None, me: NodeIdentity) -> bool:
    """Whether the map shows that an operator has removed a node that was a member, and has not replaced it."""
    if held is None:
        return False
    info = held.nodes.get(me.node)
    return info is None or (info.incarnation == me.incarnation and info.admin_state == NodeAdminState.REMOVED)


def with_newer_ranges(held: ShardMap, own: Iterable[ShardDescriptor]) -> MapSnapshot:
    """Return a snapshot of `held` with each descriptor of `own` whose shard is new or has a newer range or leader.

    `held` itself does not change.
    """
    shards = held.shards
    newer = [one for one in own if one.shard not in shards or _has_news(one, shards[one.shard])]
    if not newer:
        return held.snapshot()
    updated = ShardMap(held.snapshot())
    updated.merge_reports(newer)
    return updated.snapshot()


def _has_news(own: ShardDescriptor, held: ShardDescriptor) -> bool:
    return own.range_version > held.range_version or (bool(own.leader) and own.term > held.term)


class StoredMap:
    """The newest shard map in the engine. After a restart without a coordinator, the node still knows its peers.

    Addresses, ranges and members are stored at once. Leaders are hints and change often: they wait for 1 ms for each
    shard, so that a large map takes a small share of the node's time.
    """

    def __init__(self, rows: KvReader) -> None:
        self._rows = rows
        self._version = (0, 0)
        self._layout: tuple[ShardMap | None, int] = (None, 0)
        self._saved_ms = 0
        self._names: set[str] = set()
        self._epoch = 0
        self._has_new_names = False

    def load(self) -> MapSnapshot | None:
        """The stored map, if there is one."""
        stored = self._rows.get(_MAP_ROW)
        if stored is None:
            return None
        snapshot = _decoder.decode(stored)
        self._names = {table.name for table in snapshot.tables}
        return snapshot

    def save(self, shard_map: ShardMap | None, changes: WriteBatch, now_ms: int) -> None:
        """Add the map to `changes`, unless it is None or that version is stored already.

        A version with the same addresses, ranges and members is skipped if less than 1 ms for each shard has passed
        since the last save.
        """
        if shard_map is None or (shard_map.incarnation, shard_map.version) == self._version:
            return
        layout = (shard_map, shard_map.layout_changes)
        if layout != self._layout or now_ms - self._saved_ms >= len(shard_map.shards):
            self._version, self._layout, self._saved_ms = (shard_map.incarnation, shard_map.version), layout, now_ms
            changes[_MAP_ROW] = msgspec.msgpack.encode(shard_map.snapshot())
            before, self._names = self._names, set(shard_map.tables_by_name)
            self._has_new_names = self._names != before or self._epoch != shard_map.role.epoch
            self._epoch = shard_map.role.epoch

    def take_new_names(self) -> bool:
        """Return, once, whether `save` has stored other names of tables or another role. A recovery needs them."""
        has_new_names, self._has_new_names = self._has_new_names, False
        return has_new_names
