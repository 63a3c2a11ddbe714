"""Lets the writes of other clients pass while one client fills the write queue of a shard or a node (rule 17)."""

from collections.abc import Hashable

from zkv import limits
from zkv.core.multiraft.multiraft import MultiRaft
from zkv.core.node.grants.grant_service import GrantService
from zkv.core.node.pending_requests import PendingWrite
from zkv.core.node.pending_writes import PendingWrites
from zkv.core.shard.request_groups import WritingGroup
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shares import Overflow


class WriteOverflow:
    """The extra room of the write queues of one node. The holder of a write is the id of its session."""

    def __init__(self, host: MultiRaft[ShardStateMachine], pending: PendingWrites, grants: GrantService) -> None:
        self._host = host
        self._pending = pending
        self._grants = grants
        self._of_node = Overflow(self._by_client)
        self._of_shards = Overflow(self._by_shard_and_client)

    def admits(self, group: WritingGroup, size: int, uncommitted: int) -> bool:
        """Whether both queues take this write. `uncommitted` has the bytes in the queue of its shard."""
        now_ms = self._host.now_ms
        shard_max, node_max = limits.UNCOMMITTED_BYTES_PER_SHARD_MAX, limits.PENDING_WRITE_BYTES_PER_NODE_MAX
        if not self._of_shards.admits((group.shard, group.client), size, uncommitted, shard_max, now_ms):
            return False
        return self._of_node.admits(group.client, size, self._pending.waiting_bytes, node_max, now_ms)

    def _by_client(self) -> list[tuple[Hashable, int]]:
        return [(write.group.client, write.size) for write in self._writes()]

    def _by_shard_and_client(self) -> list[tuple[Hashable, int]]:
        return [((write.group.shard, write.group.client), write.entry_bytes) for write in self._writes()]

    def _writes(self) -> list[PendingWrite]:
        writes: list[PendingWrite] = []
        for queue in self._pending.queues.values():
            writes += queue.new + queue.locked
            for _, proposed in queue.proposed.values():
                writes += proposed
        for grants in self._grants.shards.values():
            for line in grants.waiting.values():
                writes += line.writes
        return writes
