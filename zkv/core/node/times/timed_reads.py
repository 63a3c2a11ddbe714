"""Lets a read wait until it sees all commits up to its client's read time (rule 96).

A change stream from that time then has each write that the read has missed. Shards that keep no changes refuse such a
stream, so their reads never wait.
"""

from collections.abc import Callable
from typing import NamedTuple

from zkv.core.multiraft.multiraft import MultiRaft
from zkv.core.node.pending_requests import ReplyRoute
from zkv.core.node.refusals import reject_reason
from zkv.core.node.times.leader_times import Hosted, LeaderTimes, Subject
from zkv.core.raft.replica import Role
from zkv.core.shard.commands import EFFECT_NONE, ReadGroup, Reason, Rejected, ScanGroup
from zkv.core.shard.request_groups import GroupReply, LeaderGroup
from zkv.core.shard.state_machine import ShardStateMachine


class _Waiting(NamedTuple):
    group: ReadGroup | ScanGroup
    route: ReplyRoute
    time: int
    deadline_ms: int


class TimedReads:
    """The reads of one node that wait for a proposed write or a tick. `latest` is the highest read time so far."""

    def __init__(
        self,
        host: MultiRaft[ShardStateMachine],
        times: LeaderTimes,
        serve: Callable[[Hosted, ShardStateMachine, LeaderGroup, ReplyRoute], None],
        reply: Callable[[ReplyRoute, GroupReply], None],
    ) -> None:
        self.waiting: list[_Waiting] = []
        self.latest = 0
        self._host = host
        self._times = times
        self._serve = serve
        self._reply = reply

    def delays(self, hosted: Hosted, machine: ShardStateMachine, group: LeaderGroup, route: ReplyRoute) -> bool:
        """Keep the request and return True if it is a read that must wait."""
        if not machine.history.keep_ms or not isinstance(group, (ReadGroup, ScanGroup)):
            return False
        time = self._times.clock.read_time(route)
        if not time or not self._times.is_timed(machine):
            return False
        self.latest = max(self.latest, time)
        if not self._must_wait(hosted, machine, group, time):
            return False
        self.waiting.append(_Waiting(group, route, time, self._host.now_ms + group.budget_ms))
        return True

    def has_ready(self) -> bool:
        """Whether the keys of a waiting read are closed far enough."""
        for read in self.waiting:
            hosted = self._host.hosted.get(read.group.shard)
            if hosted is None or hosted.machine is None:
                return True
            if self._times.closed(hosted, hosted.machine, _spans_of(read.group)) >= read.time:
                return True
        return False

    def run(self) -> None:
        """Serve or reject the reads that need not wait any longer."""
        waiting, self.waiting = self.waiting, []
        for read in waiting:
            hosted = self._host.hosted.get(read.group.shard)
            if hosted is None or hosted.machine is None or hosted.replica.role is not Role.LEADER:
                self._refuse(read, Reason.UNAVAILABLE, "leadership was lost before the read was served")
            elif not self._must_wait(hosted, hosted.machine, read.group, read.time):
                self._serve(hosted, hosted.machine, read.group, read.route)
            elif read.deadline_ms <= self._host.now_ms:
                self._refuse(read, Reason.TIMEOUT, "the writes before the read were not committed in time")
            else:
                self.waiting.append(read)

    def refuse_all(self, why: str) -> None:
        """Reject all waiting reads. Their clients repeat them."""
        waiting, self.waiting = self.waiting, []
        for read in waiting:
            self._refuse(read, Reason.UNAVAILABLE, why)

    def _must_wait(self, hosted: Hosted, machine: ShardStateMachine, group: ReadGroup | ScanGroup, time: int) -> bool:
        if time <= machine.times.last or reject_reason(group, hosted, machine) is not None:
            return False
        return self._times.delays_read(hosted, machine, time, _spans_of(group))

    def _refuse(self, read: _Waiting, reason: Reason, detail: str) -> None:
        self._reply(read.route, Rejected(read.group.id, reason, EFFECT_NONE, detail))


def _spans_of(group: ReadGroup | ScanGroup) -> Subject:
    if isinstance(group, ReadGroup):
        return [(key, key + b"\0") for key in group.keys]
    return [(group.start, group.end)]
