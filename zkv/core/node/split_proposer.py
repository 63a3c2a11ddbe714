"""Proposes the splits that the coordinator orders, on the leader of the shard.

A split is proposed once every voter has the whole log on disk. A voter that fails after that lacks only the split entry
and later ones. The leader keeps that part of the log, so the voter can apply the split and create its replica of the
new shard. Client writes to the shard wait meanwhile, usually for a few milliseconds.
"""

from typing import Final

from zkv import limits
from zkv.core.multiraft.link_monitor import LinkMonitor
from zkv.core.multiraft.multiraft import LocalReplica, MultiRaft
from zkv.core.protocol.messages import SplitShard
from zkv.core.raft.messages import EntryKind
from zkv.core.raft.replica import Role
from zkv.core.shard.split import encode, split_reject_reason
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.ids import ShardId

SPLIT_WAIT_MS: Final = 250  # then the split is dropped and writes continue; the coordinator sends the command again
_POSTPONED_MS: Final = 1_500  # the coordinator repeats a command within this time


class SplitProposer:
    """The pending splits of one node. Each waits for SPLIT_WAIT_MS and the round trip to its farthest voter."""

    def __init__(self, host: MultiRaft[ShardStateMachine], links: LinkMonitor) -> None:
        self.waiting: dict[ShardId, tuple[SplitShard, int]] = {}  # the command and its deadline
        # Waiting shards that were hibernating, so their voters have not replied lately.
        self._woken: set[ShardId] = set()
        self._postponed: dict[ShardId, int] = {}  # until when a split is expected that large transactions have delayed
        self._host = host
        self._links = links
        self.new: list[SplitShard] = []  # commands of this turn

    def ordered(self, command: SplitShard) -> None:
        """Queue a command to split for `propose`. Client writes of the same turn are proposed before the split."""
        self.new.append(command)

    def is_postponed(self, shard: ShardId) -> bool:
        """Whether a split of the shard was refused within _POSTPONED_MS because of large transactions.

        No further large transaction may begin then, or the split could wait for ever.
        """
        return self._postponed.get(shard, 0) > self._host.now_ms

    def propose(self) -> list[str]:
        """Propose each waiting split whose voters have caught up, and drop those that are refused or overdue.

        The commands of this turn then begin to wait. Call it at the end of a turn, before `MultiRaft.turn`. Returns log
        lines.
        """
        events: list[str] = []
        if not self.waiting and not self.new:
            return events
        for shard, (command, until_ms) in list(self.waiting.items()):
            result = self._try_propose(command, is_overdue=self._host.now_ms >= until_ms)
            if result:
                events.append(result)
                del self.waiting[shard]
                self._woken.discard(shard)
        for command in self.new:
            hosted = self._host.hosted.get(command.shard)
            if hosted is None or hosted.replica.role is not Role.LEADER:
                continue
            if hosted.replica.is_hibernating:
                self._woken.add(command.shard)
            self._host.activate(hosted).wake()
            far_ms = max([self._links.round_trip_ms(voter.node) for voter in hosted.replica.membership.voters])
            self.waiting.setdefault(command.shard, (command, self._host.now_ms + SPLIT_WAIT_MS + far_ms))
        self.new.clear()
        return events

    def _try_propose(self, command: SplitShard, *, is_overdue: bool) -> str:
        """Propose the split if possible. Return a log line if it is proposed or given up, or "" if it must wait."""
        hosted = self._host.hosted.get(command.shard)
        what = f"shard {command.shard}: split, new shard {command.split.shard}"
        reason = self._reject_reason(hosted, command)
        if reason or hosted is None:
            return "" if command.shard in self._woken and not is_overdue else f"{what}: {reason}"
        replica = self._host.activate(hosted)
        if replica.all_voters_caught_up:
            replica.propose(EntryKind.SPLIT, encode(command.split))
            self._postponed.pop(command.shard, None)
            return what
        return f"{what}: not all replicas caught up in time" if is_overdue else ""

    def _reject_reason(self, hosted: LocalReplica[ShardStateMachine] | None, command: SplitShard) -> str:
        if hosted is None or hosted.machine is None:
            return "no local replica"
        self._host.activate(hosted).wake()  # the shard must not hibernate while the split waits
        info = hosted.machine.descriptor
        if hosted.machine.merging.state.is_busy:
            return "the shard takes part in a merge"
        if hosted.machine.uploads.is_divided_by(command.split.at):
            return "the split key lies between a large value and its pieces"
        reason = split_reject_reason(info, command.split)
        if not reason and hosted.machine.transactions.size > limits.SPLIT_PREPARED_BYTES:
            self._postponed[command.shard] = self._host.now_ms + _POSTPONED_MS
            return "it waits for large transactions"  # their records would be divided in one long turn
        return reason or self._host.activate(hosted).split_reject_reason() or ""
