"""Tells the nodes that contact this process of a recovery, so that those which it has given up stop (rule 84).

A notice returns over the sender's own connection, because the map no longer has the address of such a node.
"""

from typing import Final

from zkv.core.protocol.cluster_recovery import RecoveryNotice
from zkv.core.protocol.messages import NodeHeartbeat, Register
from zkv.core.raft.eras import era_of
from zkv.core.shardmap.messages import NodeAdminState
from zkv.core.shardmap.recoveries import IDS_PER_RECOVERY
from zkv.core.shardmap.shard_map import ShardMap
from zkv.ids import NodeId, ShardId

_REPEAT_MS: Final = 10_000  # a notice can be lost


class RecoveryNotices:
    """The notices of one node or coordinator. `is_active`: its map or a shard was ever recovered."""

    def __init__(self) -> None:
        self.is_active = False
        self._map: ShardMap | None = None
        self._layout = 0
        self._eras: dict[ShardId, int] = {}
        self._notified: set[bytes] = set()  # the routing ids of connections
        self._repeat_at_ms = 0

    def follow(self, shard_map: ShardMap | None) -> None:
        """Take the notices from this map. After a further recovery, each connection gets another one."""
        if shard_map is None or (shard_map is self._map and shard_map.layout_changes == self._layout):
            return
        eras = {info.shard: era for info in shard_map.shards.values() if (era := era_of(info.term))}
        if shard_map is not self._map or eras != self._eras:
            self._notified.clear()
        self._map, self._layout, self._eras = shard_map, shard_map.layout_changes, eras
        self.is_active = bool(eras) or shard_map.version >= IDS_PER_RECOVERY

    def is_due(self, source: bytes, now_ms: int) -> bool:
        """Whether the node with this connection needs a notice."""
        if not self.is_active:
            return False
        return source not in self._notified or now_ms >= self._repeat_at_ms

    def take(self, source: bytes, node: NodeId, now_ms: int) -> RecoveryNotice:
        """Return the notice for this node, and count it as sent."""
        assert self._map is not None, "only a map makes a notice due"
        if now_ms >= self._repeat_at_ms:
            self._repeat_at_ms = now_ms + _REPEAT_MS
            self._notified.clear()
        self._notified.add(source)
        return RecoveryNotice(self._map.cluster, self._map.version, _incarnation_of(self._map, node), self._eras)

    def reply_to(self, message: Register | NodeHeartbeat, shard_map: ShardMap) -> RecoveryNotice | None:
        """Return a coordinator's notice, if the map lacks the sender's data directory.

        A heartbeat states no protocol. A node of an earlier one drops the notice as a bad frame.
        """
        incarnation = _incarnation_of(shard_map, message.node)
        if incarnation == message.incarnation or (
            isinstance(message, Register) and message.cluster != shard_map.cluster
        ):
            return None
        self.follow(shard_map)
        return RecoveryNotice(shard_map.cluster, shard_map.version, incarnation, self._eras) if self.is_active else None


def _incarnation_of(shard_map: ShardMap, node: NodeId) -> int:
    info = shard_map.nodes.get(node)
    return 0 if info is None or info.admin_state == NodeAdminState.REMOVED else info.incarnation
