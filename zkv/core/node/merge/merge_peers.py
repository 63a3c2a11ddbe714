"""Messages between the replicas that take part in a merge, and the log lines about it."""

from collections.abc import Callable

from zkv.core.multiraft.multiraft import MultiRaft
from zkv.core.node.pending_requests import peer_address
from zkv.core.shard.merge.messages import MergeMessage
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shardmap.shard_map import ShardMap
from zkv.ids import NodeId, ShardId


class MergePeers:
    """Sends the merge messages of one node. `deliver` handles a message that the node addresses to itself."""

    def __init__(
        self,
        host: MultiRaft[ShardStateMachine],
        me: NodeId,
        shard_map: Callable[[], ShardMap | None],
        deliver: Callable[[MergeMessage, NodeId], None],
    ) -> None:
        self.me = me
        self.shard_map = shard_map
        self.events: list[str] = []
        self._host = host
        self._deliver = deliver

    def voters_of(self, shard: ShardId, default: list[NodeId]) -> list[NodeId]:
        """The nodes of a shard's voters by the shard map; `default` if the map does not have the shard."""
        shard_map = self.shard_map()
        info = shard_map.shards.get(shard) if shard_map is not None else None
        return [voter.node for voter in info.membership.voters] if info is not None else default

    def send(self, node: NodeId, message: MergeMessage, *, bulk: bool = False) -> None:
        """Queue a message for a node, with `bulk` on the bulk link. A message to this node is delivered at once."""
        if node == self.me:
            self._deliver(message, node)
            return
        sends = self._host.effects.bulk if bulk else self._host.effects.messages
        sends.setdefault(peer_address(self.shard_map(), node), []).append(message)

    def take_events(self) -> list[str]:
        """The log lines since the last call."""
        events, self.events = self.events, []
        return events
