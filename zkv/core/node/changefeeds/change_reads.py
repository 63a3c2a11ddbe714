"""Serves changefeeds: returns the changes that a shard has kept, or waits for the next one."""

from collections.abc import Callable
from typing import Final

from zkv.core.formats import apps
from zkv.core.formats.documents import is_of_collection
from zkv.core.multiraft.multiraft import LocalReplica, MultiRaft
from zkv.core.node import refusals
from zkv.core.node.changefeeds.document_changes import has_documents, with_document_headers
from zkv.core.node.changefeeds.history_cleaner import HistoryCleaner
from zkv.core.node.changefeeds.history_indexes import HistoryIndexes
from zkv.core.node.changefeeds.history_options import HistoryOptions
from zkv.core.node.changefeeds.retention import RetentionKeeper
from zkv.core.node.changefeeds.start_pauses import StartPauses
from zkv.core.node.changefeeds.timed_page import (
    covered_range,
    needs_tenants,
    read_timed_changes,
    seek,
    selection_of,
    wanted_by,
    wanted_range,
    writers_of,
)
from zkv.core.node.changefeeds.waiting_reads import ShardState, WaitingRead, WaitingReads
from zkv.core.node.pending_requests import ReplyRoute
from zkv.core.node.times.leader_times import LeaderTimes
from zkv.core.raft.replica import Role
from zkv.core.shard.changefeed.messages import BeginChanges, Changes, ChangesBegun, ReadChanges
from zkv.core.shard.changefeed.page import common_range, read_changes, wants_apps
from zkv.core.shard.changefeed.records import position_of, version_at
from zkv.core.shard.changefeed.selection import Selection, earliest
from zkv.core.shard.changefeed.timed_messages import ReadSelectedChanges, ReadTimedChanges, SelectedChanges
from zkv.core.shard.commands import EFFECT_NONE, Reason, Rejected
from zkv.core.shard.large_values.messages import LargeValue
from zkv.core.shard.request_groups import GroupReply
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shard.transactions.records import TransactionId
from zkv.core.shardmap.map_follower import MapFollower
from zkv.core.shardmap.messages import Partitioner
from zkv.core.shardmap.partitioner import after_prefix
from zkv.ids import ShardId

_CHECK_MS: Final = 250  # how often deadlines are looked for
_MARK_MS: Final = 1_000  # how often shards without their first mark are looked for
_COMMITS_MS: Final = 200  # how often shards with unchecked commits are looked for
_AHEAD_MS: Final = 1_000  # after a request for a resolved time, ticks prepare the shard for the next one for this long
_REFRESH_AHEAD_MS: Final = 30_000  # the same after a refresh of several shards

Hosted = LocalReplica[ShardStateMachine]


class ChangeReads:
    """Serves the changefeed reads of one node, and keeps those that wait for a change.

    Shards without a changefeed cost nothing here. The node sets `admitted_page`, because a user's right depends
    on the times of the changes, and can end while a read waits.
    """

    def __init__(
        self,
        host: MultiRaft[ShardStateMachine],
        reply: Callable[[ReplyRoute, GroupReply], None],
        follower: MapFollower,
        times: LeaderTimes,
    ) -> None:
        self._times = times
        self._mark_at_ms = self._commits_at_ms = 0
        self._follower = follower
        self._host = host
        self._reply = reply
        self.options = HistoryOptions(follower)
        self.pauses = StartPauses()
        self._retention = RetentionKeeper(host, self.options)
        self._cleaner = HistoryCleaner(host)
        self._indexes = HistoryIndexes(host)
        self.waiting: dict[ShardId, WaitingReads] = {}
        self._check_at_ms = 0
        self.ahead_until_ms: dict[ShardId, int] = {}
        self.admitted_page: Callable[[ReplyRoute, ReadChanges, Changes], Changes | refusals.Refusal]
        self.admitted_page = lambda route, group, page: page

    def next_ms(self) -> int:
        """When `run` must be called next, if no message arrives before."""
        if not self.waiting and not self.ahead_until_ms:
            return self._retention.next_ms()
        return self._host.now_ms if self.has_news() else min(self._check_at_ms, self._retention.next_ms())

    def has_news(self, changed: ShardId | None = None) -> bool:
        """Whether a waiting read may have got changes since the last `run`.

        If `changed` is given, the caller knows that no other shard has changed.
        """
        if changed is not None and changed not in self.waiting:
            return False
        return any(self._has_news(shard, reads) for shard, reads in self.waiting.items())

    def holders_at_start(self, machine: ShardStateMachine, group: ReadChanges) -> set[TransactionId]:
        """The transactions whose outcome a new changefeed must wait for, before `accept` gets it (rule 32).

        A feed must not show a part of a transaction that was acknowledged before it was opened. Outside the table
        `documents`, only BeginChanges waits: the sender of a ReadChanges may write before its feed has begun, and a
        later start would miss that write. A refresh waits in the same way, because it must have all committed writes.
        """
        if not machine.transactions.prepared:
            return set()
        if isinstance(group, ReadTimedChanges) and wanted_by(group) is not None:
            return set() if group.until else writers_of(machine, selection_of(machine, group))
        if group.position:
            return set()
        if not isinstance(group, BeginChanges) and not has_documents(self._follower, machine):
            return set()
        if machine.descriptor.partitioner == Partitioner.HASH:
            return machine.transactions.writers_in(group.start, group.end)
        return machine.transactions.writers_in(group.prefix, after_prefix(group.prefix))

    def accept(self, hosted: Hosted, machine: ShardStateMachine, group: ReadChanges, route: ReplyRoute) -> None:
        """Serve a read at the leader, which has confirmed its leadership since the read has arrived."""
        if type(group) is ReadSelectedChanges and (page := self.empty_refresh(hosted, machine, group)) is not None:
            self._reply_if_permitted(route, group, page)
            return
        position = group.position or position_of(machine.counter + 1)
        if isinstance(group, BeginChanges):
            retry_ms = self._pause(group) if group.pause_ms else 0
            if position_of(machine.last_part_version + 1) <= group.earlier <= position:
                position = group.earlier
            elif retry_ms:
                detail = "new changefeeds have paused the transactions of the shard for too long"
                self._reply(route, Rejected(group.id, Reason.OVERLOADED, EFFECT_NONE, detail, retry_ms=retry_ms // 2))
                return
        if not group.position and machine.transactions.is_applying_parts:
            self._reply(route, _amid_parts(group))
            return
        read = WaitingRead(route, group, self._host.now_ms + group.budget_ms, position)
        if not self._serve(hosted, machine, read):
            if group.shard not in self.waiting:
                self.waiting[group.shard] = WaitingReads(self._state(group.shard))
            self.waiting[group.shard].add(read, machine.history.index, machine.counter)

    def empty_refresh(
        self, hosted: Hosted, machine: ShardStateMachine, group: ReadSelectedChanges
    ) -> SelectedChanges | None:
        """Return the reply to a refresh of one prefix in one shard, if it has no change and no prepared write.

        This is the usual request of a query. In any other case, change nothing and return None.
        """
        wanted, history, times = group.wanted, machine.history, self._times
        if wanted is None or wanted.is_one_of_several or len(wanted.prefixes) > 1 or group.until or group.prefix:
            return None
        start, end = wanted.prefixes[0], after_prefix(wanted.prefixes[0])
        if history.keep_ms < group.keep_ms or not history.is_unchanged(start, end, group.position):
            return None
        if machine.transactions.prepared and machine.transactions.writers_in(start, end):
            return None
        if not times.is_timed(machine) or not machine.times.has_marks(machine.descriptor):
            return None
        self._retention.demand(hosted, machine, group.keep_ms)
        times.clock.advance(self._host.now_ms)
        position, resolved = position_of(machine.counter + 1), times.closed(hosted, machine, [(start, end)])
        return SelectedChanges(group.id, (), position, earliest(machine.descriptor.end, group.end), (), resolved)

    def keep(self, hosted: Hosted, machine: ShardStateMachine, keep_ms: int) -> bool:
        """Let a led shard keep its changes for this long, as a changefeed does. Returns whether it does so already."""
        return self._retention.demand(hosted, machine, keep_ms)

    def run(self) -> None:
        """Serve the waiting reads. Call it at the start of a turn, when the engine has the changes of the last turn."""
        is_check = self._host.now_ms >= self._check_at_ms
        if is_check:
            self._check_at_ms = (self._host.now_ms // _CHECK_MS + 1) * _CHECK_MS  # together with the heartbeats
            self._keep_horizons_ahead()
        for shard, reads in list(self.waiting.items()):
            is_changed = self._has_news(shard, reads)
            if is_changed or is_check:
                self._serve_waiting(shard, reads, is_changed=is_changed, is_check=is_check)

    def take_all(self) -> list[tuple[ReplyRoute, ReadChanges]]:
        """Remove all reads that wait."""
        waiting, self.waiting = self.waiting, {}
        for reads in waiting.values():
            reads.wake_all()
        return [(read.route, read.group) for reads in waiting.values() for read in reads.active]

    def run_periodic_work(self) -> None:
        """Drop the changes that no changefeed needs any more. Add the first marks after an upgrade or a merge."""
        self._indexes.run()
        self._retention.run()
        self._cleaner.run()
        if self._host.now_ms >= self._commits_at_ms:
            self._commits_at_ms = self._host.now_ms + _COMMITS_MS
            self._times.check_commits()
        if self._host.now_ms >= self._mark_at_ms:
            self._mark_at_ms = self._host.now_ms + _MARK_MS
            for hosted in self._host.hosted.values():
                machine = hosted.machine
                if machine is not None and machine.history.keep_ms and self._times.is_timed(machine):
                    self._times.demand_marks(hosted, machine)

    def _pause(self, group: BeginChanges) -> int:
        clock, now_ms = self._times.clock, self._host.now_ms
        clock.advance(now_ms)
        return self.pauses.extend(group.shard, group.pause_ms, now_ms, clock.wall_ms or now_ms)

    def _keep_horizons_ahead(self) -> None:
        """Log ticks between the events of a stream over several shards, so that no event waits for one."""
        for shard, until_ms in list(self.ahead_until_ms.items()):
            hosted = self._host.hosted.get(shard)
            if hosted is None or hosted.machine is None or until_ms <= self._host.now_ms:
                del self.ahead_until_ms[shard]
            else:
                self._times.tick_ahead(hosted, hosted.machine)

    def _has_news(self, shard: ShardId, reads: WaitingReads) -> bool:
        """Wake the idle reads that the last entries concern. Return whether an active read must be looked at."""
        state = self._state(shard)
        if state == reads.state:
            return False
        machine = self._serving(shard)
        if machine is None or machine.merging.state.frozen is not None:
            reads.wake_all()
        else:
            reads.wake(machine.history.index, machine.descriptor.range_version, machine.counter)
        if not reads.active:
            reads.state = state
        return bool(reads.active)

    def _serving(self, shard: ShardId) -> ShardStateMachine | None:
        hosted = self._host.hosted.get(shard)
        is_serving = hosted is not None and hosted.replica.role is Role.LEADER and not hosted.installing
        return hosted.machine if hosted is not None and is_serving else None

    def _serve_waiting(self, shard: ShardId, reads: WaitingReads, *, is_changed: bool, is_check: bool) -> None:
        hosted, machine = self._host.hosted.get(shard), self._serving(shard)
        if hosted is None or machine is None:
            reads.wake_all()
        elif is_check:
            reads.wake_late(self._host.now_ms)
            for keep_ms in reads.keeps_ms:
                self._retention.demand(hosted, machine, keep_ms)
        active, reads.active, reads.state = reads.active, [], self._state(shard)
        for read in active:
            if hosted is None or machine is None:
                self._reply(read.route, _unavailable(read.group, "the shard has a new leader"))
            elif rejection := refusals.reject_reason(read.group, hosted, machine):
                self._reply(read.route, rejection)
            elif not is_changed and read.deadline_ms > self._host.now_ms and not _may_need_tick(read.group):
                self._retention.demand(hosted, machine, read.group.keep_ms)
                reads.active.append(read)
            elif not self._serve(hosted, machine, read):
                reads.add(read, machine.history.index, machine.counter)
        if reads.is_empty:
            del self.waiting[shard]

    def _serve(self, hosted: Hosted, machine: ShardStateMachine, read: WaitingRead) -> bool:
        """Reply to the read unless it must wait for changes or for their retention. Return whether there was a reply.

        After its deadline, a read does not wait.
        """
        group, read.is_idle = read.group, False
        is_late = read.deadline_ms <= self._host.now_ms
        timed = group if isinstance(group, ReadTimedChanges) and self._times.is_timed(machine) else None
        if timed is not None and timed.since and not machine.history.keep_ms:
            self._reply(read.route, _history_gone(group, "the shard has kept no changes"))
            return True
        with_tenants = isinstance(group, ReadTimedChanges) and needs_tenants(group)
        if with_tenants and timed is None:
            self._reply(read.route, _unavailable(group, "the shard has no commit times"))
            return True
        is_selective = wanted_by(group) is not None or (bool(group.prefix) and timed is not None)
        if is_selective or (is_of_collection(group.prefix) and has_documents(self._follower, machine)):
            is_selective = True
            self._use_index(machine, read)
        is_kept = self._retention.demand(hosted, machine, group.keep_ms)
        if is_kept and not machine.history.tenant_parts and (with_tenants or _begins_timed_feed(timed)):
            self._retention.demand_options(hosted, machine)
            is_kept = False
        if not is_kept or (timed is not None and not self._times.demand_marks(hosted, machine)):
            if is_late:
                detail = "the shard could not begin to keep its changes in time"
                self._reply(read.route, Rejected(group.id, Reason.TIMEOUT, EFFECT_NONE, detail))
            return is_late
        if timed is None:
            return self._serve_untimed(machine, read, is_late=is_late, is_selective=is_selective)
        reply = self._timed_reply(hosted, machine, timed, read, is_late=is_late)
        if reply is not None:
            self._reply_if_permitted(read.route, group, reply)
        return reply is not None

    def _reply_if_permitted(self, route: ReplyRoute, group: ReadChanges, reply: Changes | Rejected) -> None:
        shown = self.admitted_page(route, group, reply) if isinstance(reply, Changes) and group.position else reply
        if isinstance(shown, refusals.Refusal):
            shown = Rejected(group.id, shown.reason, EFFECT_NONE, shown.detail, retry_ms=shown.retry_ms)
        self._reply(route, shown)

    def _use_index(self, machine: ShardStateMachine, read: WaitingRead) -> None:
        """Let the shard have an index. A read that it cannot serve yet extends it, which costs as much as its page."""
        index = self._indexes.demand(machine)
        if index.after >= version_at(read.position) and not machine.history.is_indexed:
            self._indexes.extend(machine)

    def _timed_reply(
        self, hosted: Hosted, machine: ShardStateMachine, group: ReadTimedChanges, read: WaitingRead, *, is_late: bool
    ) -> Changes | Rejected | None:
        """Return the reply of a shard with commit times, or None if the read must wait."""
        wanted, history = wanted_by(group), machine.history
        if wanted is not None and wanted.is_one_of_several:
            self._keep_ahead(hosted.shard, _REFRESH_AHEAD_MS)
        if not group.position:
            return self._seek(hosted, machine, group, is_late=is_late)
        selection = selection_of(machine, group)
        lacks_tenants = needs_tenants(group) and not history.has_tenants(selection.start, selection.end, read.position)
        if lacks_tenants or not history.has_all_of(selection, read.position):
            return _history_gone(group)
        if group.until:
            self._keep_ahead(hosted.shard, _AHEAD_MS)
        if wanted is not None:
            self._times.clock.advance(self._host.now_ms)
        self._times.extend_horizon(hosted, machine, group.until)
        page = read_timed_changes(machine, group, read.position, self._times.closed(hosted, machine, selection.spans()))
        read.position = page.position
        has_more = page.position < position_of(machine.counter + 1) or selection.end != wanted_range(machine, group)[1]
        is_prompt = wanted is not None and not group.until
        if page.changes or has_more or is_late or is_prompt or 0 < group.until <= page.resolved:
            return with_document_headers(page)
        read.is_idle = bool(group.prefix) and not group.until
        return None

    def _keep_ahead(self, shard: ShardId, for_ms: int) -> None:
        self.ahead_until_ms[shard] = max(self.ahead_until_ms.get(shard, 0), self._host.now_ms + for_ms)

    def _seek(
        self, hosted: Hosted, machine: ShardStateMachine, group: ReadTimedChanges, *, is_late: bool
    ) -> Changes | Rejected | None:
        """Reply to a request without a position. An idle shard first logs a tick, to be closed up to `until`."""
        if machine.transactions.is_applying_parts:
            return _amid_parts(group)
        time = min(group.until, self._times.clock.highest)
        if max(machine.times.last, machine.times.horizon) < time and not is_late:
            self._times.extend_horizon(hosted, machine, time)
            return None
        return seek(machine, group, self._times.closed(hosted, machine, [covered_range(machine, group)]))

    def _serve_untimed(
        self, machine: ShardStateMachine, read: WaitingRead, *, is_late: bool, is_selective: bool
    ) -> bool:
        group, now = read.group, position_of(machine.counter + 1)
        if not group.position:
            self._reply(read.route, _beginning(machine, read, now))
            return True
        history, (start, end), selection = machine.history, common_range(machine, group), None
        is_of_tenant = group.prefix.startswith(b".", apps.DIGITS)
        if is_selective and (not is_of_tenant or history.has_tenants(start, end, read.position)):
            selection = Selection((group.prefix,), start, end)
            is_complete = history.has_all_of(selection, read.position)
        else:
            is_complete = history.has_all(start, end, read.position, with_apps=wants_apps(group))
        if not is_complete:
            self._reply(read.route, _history_gone(group))
            return True
        if read.position < now:
            page = read_changes(machine, group, read.position, selection)
            has_large = LargeValue in [type(value) for _, _, value in page.changes]
            if has_large and has_documents(self._follower, machine):
                page = with_document_headers(page)
            read.position = page.position
            if page.changes or page.position < now:
                self._reply_if_permitted(read.route, group, page)
                return True
        is_late = is_late or _may_need_tick(group)  # this shard resolves no time
        if is_late:
            self._reply(read.route, Changes(group.id, (), read.position))
        read.is_idle = selection is not None
        return is_late

    def _state(self, shard: ShardId) -> ShardState:
        hosted = self._host.hosted.get(shard)
        machine = hosted.machine if hosted is not None else None
        if hosted is None or machine is None:
            return 0, False
        is_leader = hosted.replica.role is Role.LEADER
        return hosted.replica.applied, is_leader


def _begins_timed_feed(group: ReadTimedChanges | None) -> bool:
    """Such a feed needs `tenant_parts`: that of the whole table for the tenants, and that of an app for its rights."""
    return group is not None and not group.position


def _may_need_tick(group: ReadChanges) -> bool:
    return isinstance(group, ReadTimedChanges) and (group.until > 0 or not group.position)


def _unavailable(group: ReadChanges, detail: str) -> Rejected:
    return Rejected(group.id, Reason.UNAVAILABLE, EFFECT_NONE, detail)


def _history_gone(group: ReadChanges, detail: str = "the shard has dropped changes after the cursor") -> Rejected:
    return Rejected(group.id, Reason.HISTORY_GONE, EFFECT_NONE, detail)


def _beginning(machine: ShardStateMachine, read: WaitingRead, now: bytes) -> Changes | Rejected:
    """Where a new changefeed begins: at its arrival, or now if the shard has not kept all changes since then."""
    kind = ChangesBegun if isinstance(read.group, BeginChanges) else Changes
    if read.position > position_of(max(part.dropped for one in machine.history.sequences for part in one.parts)):
        return kind(read.group.id, (), read.position)
    return _amid_parts(read.group) if machine.transactions.is_applying_parts else kind(read.group.id, (), now)


def _amid_parts(group: ReadChanges) -> Rejected:
    """Refuse to begin a changefeed while a large transaction is half applied.

    A changefeed must get all changes of a transaction in a shard, or none (rule 54).
    """
    return _unavailable(group, "the shard is applying a large transaction")
