"""Pauses the writes of shards for read views, and serves the pinned rows (rule 35).

During a pause, the leader appends no entry for client writes, resolved transactions or expired rows. So a read view can
be valid while many clients write. Its validity does not depend on that: the leader compares the log before and after.

The pauses of several read views can overlap. When they have lasted for PAUSE_MS together, the shard refuses further
ones for a while, so that its writes continue. After a long pause, it refuses long ones for `rest_ms`.
"""

from collections.abc import Callable
from functools import partial
from typing import Final, NamedTuple

from zkv.core.multiraft.multiraft import LocalReplica, MultiRaft
from zkv.core.node.pending_requests import ReplyRoute
from zkv.core.node.queued_reads import PAGE_BYTES, QueuedReads
from zkv.core.node.read_views.pin import Charged, Pin, PinKey
from zkv.core.node.read_views.pinned_changes import PinnedChanges, knows_changes
from zkv.core.node.read_views.pinned_shard import PinnedShard
from zkv.core.node.read_views.spare_pins import SparePins
from zkv.core.node.refusals import reject_reason
from zkv.core.raft.ready import EntryId
from zkv.core.raft.replica import ReadState, ReadTicket, Role
from zkv.core.shard.commands import EFFECT_NONE, Reason, Rejected
from zkv.core.shard.read_views.messages import (
    KEPT_MS,
    NOT_PAUSED,
    PAUSE_MS,
    PAUSE_MS_MAX,
    ChangesAndClockPinned,
    ChangesPinned,
    DirectRead,
    PauseWrites,
    PinChanges,
    PinChangesAndClock,
    PinnedGroup,
    PinnedRequest,
    ReadPinned,
    RenewSnapshot,
    ResumeWrites,
    ScanPinned,
    SnapshotPage,
    SnapshotRows,
    WritesPaused,
    WritesResumed,
    rest_ms,
)
from zkv.core.shard.read_views.spares import (
    KeepPieces,
    PageAfter,
    PinSpare,
    ReadDigest,
    ReleasePin,
    SharePin,
    SpareGroup,
)
from zkv.core.shard.request_groups import GroupReply
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shard.transactions.records import masked
from zkv.ids import NodeId, ShardId, TableId

_REFUSED_MS: Final = 2 * PAUSE_MS  # it begins again if a long pause is still in progress
_LOG_MS: Final = 2  # until the log is checked again for entries that are not applied
_SWEEP_MS: Final = 1_000
_NEVER_MS: Final = 2**62


class _Waiting(NamedTuple):
    """A pause that waits until the log is applied."""

    group: PauseWrites
    route: ReplyRoute
    masked_table: TableId | None


class _Confirmation(NamedTuple):
    """The log was unchanged. Without a lease, a read-index round must confirm that the replica led the shard."""

    group: ResumeWrites
    route: ReplyRoute
    ticket: ReadTicket


class ReadViews:
    """Pauses and pins the shards of one node for read views.

    A client first pauses all its shards. Each is pinned once its log is applied. The client then resumes them, and a
    pin is valid only if the shard's log has not grown meanwhile. `shard in read_views` tells whether the shard's writes
    are paused.

    `masked_table` is set during the `pause` of a user. Its reply masks the transactions that use that table.
    The node sets `account_of`, which names the account that is charged for a client's pins.
    """

    def __init__(
        self,
        host: MultiRaft[ShardStateMachine],
        me: NodeId,
        reply: Callable[[ReplyRoute, GroupReply], None],
        is_disk_full: Callable[[], bool],
        queued: QueuedReads,
    ) -> None:
        self._host = host
        self._me = me
        self._reply = reply
        self._queued = queued
        self._pauses: dict[ShardId, dict[int, int]] = {}  # snapshot -> end of its pause
        self._paused_since_ms: dict[ShardId, int] = {}  # since then, no turn has ended without a pause
        self._refused_until_ms: dict[ShardId, int] = {}
        self._rests_until_ms: dict[ShardId, int] = {}
        self._waiting: list[_Waiting] = []
        self._confirmations: list[_Confirmation] = []
        self.account_of: Callable[[ReplyRoute], str] = str
        self.charged: Charged[PinKey, Pin] = Charged(lambda route: self.account_of(route))
        self._pins = self.charged.items
        self._spares = SparePins(host, self.charged, KEPT_MS, reply, is_disk_full)
        self._sweep_at_ms = 0
        self.masked_table: TableId | None = None
        self.is_busy = False  # whether `run` is needed in each turn

    def __contains__(self, shard: object) -> bool:
        return shard in self._pauses

    def pinned_since_ms(self, table: TableId) -> int:
        """When the oldest pin of a shard of the table was made; far in the future if there is none."""
        if any(kept == table for _, kept in self._spares.kept_pieces):
            return 0  # the pin was made before a restart, or on other nodes
        return min([pin.since_ms for pin in self._pins.values() if pin.table == table], default=_NEVER_MS)

    def table_of(self, group: PinnedRequest) -> TableId | None:
        """The table of the pin that a request names, if there is one. Its shard may no longer exist."""
        pin = self._pins.get((group.snapshot, group.shard))
        return None if pin is None else pin.table

    def has_rows(self, group: PinnedRequest, start: bytes, end: bytes) -> bool:
        """Whether the request could read a row of the partition keys [start, end) from a pin of this node."""
        pin = self._pins.get((group.snapshot, group.shard))
        while pin is not None and pin.is_valid and start:
            found = pin.shard.read_directly(ScanPinned(0, group.shard, 0, 0, 0, self._me, start, end, 1, False))
            if found is None or found[0].rows:
                return found is not None
            start = found[0].resume
        return False

    def value_of(self, group: PinnedRequest, key: bytes) -> bytes | None:
        """Return a row's value in the pin that the request names, or b"". None: this node has no such rows."""
        pin = self._pins.get((group.snapshot, group.shard))
        if pin is None or not pin.is_valid:
            return None
        found = pin.shard.read_directly(ReadPinned(0, group.shard, 0, 0, 0, self._me, (key,)))
        return None if found is None else b"".join([one for _, _, one in found[0].rows if isinstance(one, bytes)])

    def next_ms(self) -> int:
        """When `run` must be called next."""
        if not self.is_busy:
            return _NEVER_MS
        if self._waiting or self._confirmations or self._spares.waiting:
            return self._host.now_ms + _LOG_MS
        ends = [end_ms for pauses in self._pauses.values() for end_ms in pauses.values()]
        return min(ends, default=self._sweep_at_ms)

    def run(self) -> None:
        """Continue what waits, at the start of a turn: the engine has the changes of all applied entries."""
        if not self.is_busy:
            return
        now_ms = self._host.now_ms
        self._paused_since_ms = {shard: self._paused_since_ms[shard] for shard in self._pauses}
        for shard, pauses in list(self._pauses.items()):
            for snapshot, end_ms in list(pauses.items()):
                if end_ms <= now_ms:
                    self._end_pause(shard, snapshot)
        if now_ms >= self._sweep_at_ms:
            self._sweep_at_ms = now_ms + _SWEEP_MS
            self.charged.remove_if(lambda _, pin: pin.until_ms <= now_ms)
            self._spares.sweep()
            self._refused_until_ms = {shard: end for shard, end in self._refused_until_ms.items() if end > now_ms}
            self._rests_until_ms = {shard: end for shard, end in self._rests_until_ms.items() if end > now_ms}
        waiting, self._waiting = self._waiting, []
        for group, route, masked_table in waiting:
            self._pin(group, route, masked_table)
        confirmations, self._confirmations = self._confirmations, []
        for confirmation in confirmations:
            self._confirm(confirmation)
        if self._spares.waiting:
            self._spares.run()
        self._note_work()

    def _note_work(self) -> None:
        self.is_busy = bool(
            self._paused_since_ms
            or self._pins
            or self._confirmations
            or self._spares.waiting
            or self._spares.kept_pieces
        )

    def pause(self, hosted: LocalReplica[ShardStateMachine], group: PauseWrites, route: ReplyRoute) -> None:
        """Pause the writes of a shard that this node leads, and reply when its log is applied and its rows are pinned.

        If the client has too many pins, or the writes have been paused for too long, refuse the request.
        """
        if (group.snapshot, group.shard) not in self._pins:
            if refusal := self.charged.refusal((group.snapshot, group.shard), route):
                self._refuse(group, route, Reason.OVERLOADED, refusal)
                return
            if group.snapshot not in self._pauses.get(group.shard, ()) and not self._admit_pause(group):
                self._refuse(group, route, Reason.OVERLOADED, "other snapshots have paused the writes for too long")
                return
            self._pauses.setdefault(group.shard, {}).setdefault(group.snapshot, self._host.now_ms + group.pause_ms)
            self._host.activate(hosted).wake()
            self.is_busy = True
        self._pin(group, route, self.masked_table)

    def take(self, group: PinnedGroup | SpareGroup, route: ReplyRoute) -> None:
        """Handle a request about a pinned shard: renew, resume, read, share or release it."""
        pin = self._pins.get((group.snapshot, group.shard))
        if isinstance(group, RenewSnapshot):
            self._renew(group)
        elif isinstance(group, ResumeWrites):
            self._resume(pin, group, route)
        elif isinstance(group, SnapshotPage | PageAfter | DirectRead):
            self._read(pin, group, route)
        elif isinstance(group, SharePin):
            self._spares.share(pin, group, route)
        elif isinstance(group, PinSpare):
            self._spares.request(group, route)
        elif isinstance(group, ReadDigest):
            self._spares.read_digest(pin, group, route)
        elif isinstance(group, ReleasePin) and pin is not None:
            pin.shard.release()  # the pin stays, because the client may not have read its large values yet
        elif isinstance(group, KeepPieces) and pin is None:
            self._spares.keep_pieces(group, route)
        self._note_work()

    def _admit_pause(self, group: PauseWrites) -> bool:
        """Whether a further pause may begin. The caller then begins it."""
        now_ms, shard = self._host.now_ms, group.shard
        if group.pause_ms > PAUSE_MS and now_ms < self._rests_until_ms.get(shard, 0):
            return False
        if now_ms < self._refused_until_ms.get(shard, 0):
            return False
        if now_ms < self._paused_since_ms.setdefault(shard, now_ms) + PAUSE_MS:
            return True
        self._refused_until_ms[shard] = now_ms + _REFUSED_MS
        return False

    def _read(self, pin: Pin | None, group: SnapshotPage | PageAfter | DirectRead, route: ReplyRoute) -> None:
        if pin is None or not pin.is_valid:
            self._reply(route, SnapshotRows(group.id, is_gone=True))
            return
        if self._queued.is_full(route):
            self._queued.add(group, route, PAGE_BYTES, partial(self._read_queued, pin, group, route))
            return
        if isinstance(group, DirectRead):
            reply, size = pin.shard.read_directly(group) or (SnapshotRows(group.id, is_gone=True), 0)
            self._queued.count(route, size)
            self._reply(route, reply)
            return
        if isinstance(group, PageAfter):
            page = pin.shard.page_after(group.after) if pin.shard.state == group.state else None
        else:
            page = pin.shard.page(group.number)
        if page is None:
            self._reply(route, SnapshotRows(group.id, is_gone=True))
            return
        self._queued.count(route, sum([len(key) + len(row) for key, row in page[0]]))
        self._reply(route, SnapshotRows(group.id, *page))

    def _read_queued(
        self, pin: Pin, group: SnapshotPage | PageAfter | DirectRead, route: ReplyRoute, _left_ms: int
    ) -> None:
        """Serve a read that has waited, but only from the pin for which its rights were checked."""
        self._read(pin if self._pins.get((group.snapshot, group.shard)) is pin else None, group, route)

    def _pin(self, group: PauseWrites, route: ReplyRoute, masked_table: TableId | None) -> None:
        """Pin the rows if the log is applied, and reply."""
        key = (group.snapshot, group.shard)
        pin, hosted = self._pins.get(key), self._host.hosted.get(group.shard)
        if pin is None:
            machine = hosted.machine if hosted is not None and hosted.replica.role is Role.LEADER else None
            if hosted is None or machine is None or group.snapshot not in self._pauses.get(group.shard, ()):
                self._refuse(group, route, Reason.UNAVAILABLE, NOT_PAUSED)
                return
            replica = hosted.replica
            if not replica.is_current or replica.applied < replica.last.index:
                self._waiting.append(_Waiting(group, route, masked_table))
                return
            rejection = reject_reason(group, hosted, machine)
            if rejection is not None:  # an entry before the pause was a split or a merge
                self._end_pause(group.shard, group.snapshot)
                self._reply(route, rejection)
                return
            if refusal := self.charged.refusal(key, route):  # others have pinned while this request waited
                self._end_pause(group.shard, group.snapshot)
                self._refuse(group, route, Reason.OVERLOADED, refusal)
                return
            pinned = self._pinned(machine, group, replica.last)
            pin = Pin(pinned, machine.descriptor.table, self._host.now_ms, self._host.now_ms + KEPT_MS)
            self.charged.put(key, pin, route)
        shard = pin.shard
        prepared = tuple([(transaction, parts[0].held.table) for transaction, parts in shard.prepared.items()])
        prepared = tuple(
            [(masked(one) if masked_table in (table, pin.table) else one, table) for one, table in prepared]
        )
        commits = tuple(map(masked, shard.commits)) if pin.table == masked_table else shard.commits
        paused = (group.id, self._me, shard.counter, prepared, commits)
        changes = (*paused, not isinstance(shard, PinnedChanges), shard.has_old_records)
        if isinstance(group, PinChangesAndClock):
            self._reply(route, ChangesAndClockPinned(*changes, shard.clock_ms))
        elif isinstance(group, PinChanges):
            self._reply(route, ChangesPinned(*changes))
        else:
            self._reply(route, WritesPaused(*paused))

    def _pinned(self, machine: ShardStateMachine, group: PauseWrites, last: EntryId) -> PinnedShard:
        if isinstance(group, PinChanges) and knows_changes(machine, group):
            return PinnedChanges(machine, self._host.rows, last, group.since)
        return PinnedShard(machine, self._host.rows, last)

    def _resume(self, pin: Pin | None, group: ResumeWrites, route: ReplyRoute) -> None:
        self._end_pause(group.shard, group.snapshot)
        if pin is None or pin.is_valid is not None:
            self._reply(route, WritesResumed(group.id, pin is not None and bool(pin.is_valid)))
            return
        hosted = self._host.hosted.get(group.shard)
        if hosted is None or hosted.replica.role is not Role.LEADER or hosted.replica.last != pin.shard.last:
            self._finish(pin, group, route, is_valid=False)
            return
        replica = self._host.activate(hosted)
        ticket = None if replica.holds_lease() else replica.request_read_index()
        if ticket is not None:
            self._confirmations.append(_Confirmation(group, route, ticket))
        else:
            self._finish(pin, group, route, is_valid=replica.holds_lease())

    def _confirm(self, confirmation: _Confirmation) -> None:
        pin, hosted = (
            self._pins.get((confirmation.group.snapshot, confirmation.group.shard)),
            self._host.hosted.get(confirmation.group.shard),
        )
        state = self._host.activate(hosted).read_state(confirmation.ticket) if hosted is not None else ReadState.LOST
        if pin is None:
            self._reply(confirmation.route, WritesResumed(confirmation.group.id, False))
        elif state is ReadState.WAIT:
            self._confirmations.append(confirmation)
        else:
            self._finish(pin, confirmation.group, confirmation.route, is_valid=state is ReadState.READY)

    def _finish(self, pin: Pin, group: ResumeWrites, route: ReplyRoute, *, is_valid: bool) -> None:
        if pin.is_valid is None:
            pin.is_valid = is_valid
            pin.shard.open(group.committed)
        self._reply(route, WritesResumed(group.id, pin.is_valid))

    def _renew(self, group: RenewSnapshot) -> None:
        if group.is_open:
            for key in [key for key in self._pins if key[0] == group.snapshot]:
                self._pins[key].until_ms = self._host.now_ms + KEPT_MS
            return
        self.charged.remove_if(lambda key, _: key[0] == group.snapshot)
        self._spares.close(group.snapshot)
        for shard in list(self._pauses):
            self._end_pause(shard, group.snapshot)

    def _end_pause(self, shard: ShardId, snapshot: int) -> None:
        pauses = self._pauses.get(shard, {})
        if pauses.pop(snapshot, None) is not None and not pauses:
            del self._pauses[shard]
            if rest := rest_ms(min(self._host.now_ms - self._paused_since_ms[shard], PAUSE_MS_MAX)):
                self._rests_until_ms[shard] = self._host.now_ms + rest

    def _refuse(self, group: PauseWrites, route: ReplyRoute, reason: Reason, detail: str) -> None:
        self._reply(route, Rejected(group.id, reason, EFFECT_NONE, detail))
