"""Delays large writes while a live member or the compactions lag, so that they can catch up (rule 17).

A write waits before it is accepted, and passes all checks afterwards. So to its shard, the wait is like a slow network.
The wait is bounded, which slows a writer and never stops it. The idea is CockroachDB's replication admission control.

Smaller writes and parts of transactions pass a waiting write. If they have a key of the same client's waiting write,
that one proceeds first. No write waits for a member that is silent, has a full disk or receives a snapshot.
"""

from collections.abc import Callable
from typing import Final

from msgspec import structs

from zkv import limits
from zkv.core.multiraft.multiraft import LocalReplica, MultiRaft
from zkv.core.node.grants.changed_keys import ChangedKeys, changed_by_groups
from zkv.core.node.grants.grant_service import GrantService
from zkv.core.node.pending_requests import PendingWrite, ReplyRoute
from zkv.core.raft.replica import Role
from zkv.core.shard.atomic_batch import AtomicGroup
from zkv.core.shard.commands import EFFECT_NONE, Reason, Rejected
from zkv.core.shard.request_groups import GroupReply, WritingGroup
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.ids import ShardId

OPERATION_BYTES: Final = 64  # an operation costs about as much as this many further bytes


class _ClientWrites:
    """The waiting writes of one client to one shard, by their first and last sequence number. They proceed together."""

    def __init__(self, until_ms: int) -> None:
        self.until_ms = until_ms
        self.writes: dict[tuple[int, int], PendingWrite] = {}
        self.keys = ChangedKeys()


class BulkWrites:
    """The waiting bulk writes of one node. The node sets `is_lagging`. `serve` gets each write after its wait."""

    def __init__(
        self,
        host: MultiRaft[ShardStateMachine],
        grants: GrantService,
        serve: Callable[[LocalReplica[ShardStateMachine], ShardStateMachine, WritingGroup, ReplyRoute], None],
        reply: Callable[[ReplyRoute, GroupReply], None],
    ) -> None:
        self.is_lagging: Callable[[LocalReplica[ShardStateMachine]], bool] = lambda hosted: False
        self.waiting: dict[tuple[ShardId, bytes], _ClientWrites] = {}  # oldest first
        self.is_releasing = False
        self.delayed = 0
        self._host = host
        self._grants = grants
        self._serve = serve
        self._reply = reply
        self._bytes = 0

    def delays(
        self, hosted: LocalReplica[ShardStateMachine], group: WritingGroup, route: ReplyRoute, size: int
    ) -> bool:
        """Queue the write and return True if it must wait. `size` includes OPERATION_BYTES for each operation.

        A write that passes does not overtake its client's writes of the same keys: those proceed first.
        """
        if self.is_releasing:
            return False
        name, now_ms = (group.shard, group.client), self._host.now_ms
        queue = self.waiting.get(name)
        wait_ms = min(limits.BULK_WAIT_MS_MAX, group.budget_ms - limits.BULK_SPARED_MS)
        is_bulk = size >= limits.BULK_WRITE_BYTES and not self._may_hold_keys(group)
        if not is_bulk or wait_ms <= 0 or not self.is_lagging(hosted):
            if queue is not None and queue.keys.overlaps(changed_by_groups([group])):
                self._release(name)
            return False
        if queue is None:
            queue = self.waiting[name] = _ClientWrites(now_ms + wait_ms)
        queue.until_ms = min(queue.until_ms, now_ms + wait_ms)
        queue.keys.add(changed_by_groups([group]))
        repeated = queue.writes.get((group.first, group.last))
        if repeated is not None:  # two attempts in the log would add to the lag
            self._bytes -= repeated.size
            self._refuse(repeated, Reason.OVERLOADED, "another attempt of the write waits for a lagging replica")
        queue.writes[group.first, group.last] = PendingWrite(route, group, now_ms + group.budget_ms, size)
        self._bytes += size
        self.delayed += 1
        while self._bytes > limits.BULK_QUEUE_BYTES_MAX:
            self._release(next(iter(self.waiting)))
        return True

    def run(self) -> None:
        """Let the writes proceed that have waited long enough, or whose shard no longer lags."""
        for name, queue in list(self.waiting.items()):
            hosted = self._host.hosted.get(name[0])
            if hosted is None or self._host.now_ms >= queue.until_ms or not self.is_lagging(hosted):
                self._release(name)
            else:
                self._host.activate(hosted).wake()  # hibernating followers report no backlog

    def refuse_all(self, why: str) -> None:
        """Reject the waiting writes, so that their clients repeat them."""
        for queue in self.waiting.values():
            for write in queue.writes.values():
                self._refuse(write, Reason.UNAVAILABLE, why)
        self.waiting, self._bytes = {}, 0

    def _may_hold_keys(self, group: WritingGroup) -> bool:
        """Whether the write may have locks in other shards, or a reservation. Its wait would then delay others."""
        granted = self._grants.shards.get(group.shard)
        is_reserved = granted is not None and bool(granted.reservations.held)
        return isinstance(group, AtomicGroup) and (group.is_part or is_reserved)

    def _release(self, name: tuple[ShardId, bytes]) -> None:
        hosted = self._host.hosted.get(name[0])
        self.is_releasing = True
        for write in self.waiting.pop(name).writes.values():
            self._bytes -= write.size
            left_ms = write.deadline_ms - self._host.now_ms
            if hosted is None or hosted.machine is None or hosted.replica.role is not Role.LEADER:
                self._refuse(write, Reason.UNAVAILABLE, "leadership was lost")
            elif left_ms <= 0:  # the process was paused
                self._refuse(write, Reason.TIMEOUT, "not accepted in time")
            else:
                self._serve(hosted, hosted.machine, structs.replace(write.group, budget_ms=left_ms), write.route)
        self.is_releasing = False

    def _refuse(self, write: PendingWrite, reason: Reason, detail: str) -> None:
        self._reply(write.route, Rejected(write.group.id, reason, EFFECT_NONE, detail))
