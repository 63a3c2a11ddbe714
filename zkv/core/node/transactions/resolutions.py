"""Proposes the log entries that end transactions, at most one for each shard and turn.

A participant is reported as released only when an entry that names the transaction has been applied. Otherwise an old
leader that has not seen the lock yet could report it, and the commit record would be deleted too early (rule 30).

An entry applies one part of a large transaction. A node has only a few such parts unapplied, so its turns stay short.
"""

from collections.abc import Callable
from itertools import islice
from typing import Final, NamedTuple

from msgspec import structs

from zkv.core.multiraft.multiraft import MultiRaft
from zkv.core.node.shard_clocks import ShardClocks
from zkv.core.node.transactions.status_sender import StatusSender
from zkv.core.protocol.transaction_status import ParticipantNotice
from zkv.core.raft.messages import EntryKind
from zkv.core.raft.ready import EntryId
from zkv.core.raft.replica import Role
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shard.transactions.records import Participant, ResolveTransactions, TimedResolve, TransactionId, encode
from zkv.ids import NodeId, ShardId

OUTCOMES_MS: Final = 5  # the longest wait of a commit for other entries, with which it shares a flush
RELEASES_MS: Final = 50  # releases wait this long for others, so that they share an entry
_ITEMS_MAX: Final = 256  # of each kind in one entry; the rest follows in the next turn
_PARTS_OF_SHARD_MAX: Final = 2  # in proposed entries that are not applied
_PART_BYTES_MAX: Final = 400_000  # of these parts in all shards, by `PreparedPart.size`: about 2,000 small writes
_NOTHING: Final = ResolveTransactions()


class _Pending:
    """What the next entry of a shard will contain."""

    def __init__(self, now_ms: int) -> None:
        self.outcomes: dict[TransactionId, bool] = {}
        self.times: dict[TransactionId, int] = {}  # of the commits among the outcomes
        self.aborted: dict[TransactionId, None] = {}
        self.released: dict[tuple[TransactionId, Participant], None] = {}
        self.notices: list[tuple[ParticipantNotice, NodeId]] = []
        self.until_ms = now_ms + RELEASES_MS

    def take(self, later: list[TransactionId]) -> tuple[ResolveTransactions, list[tuple[ParticipantNotice, NodeId]]]:
        """Remove the next entry, and the notices whose transactions it names. The outcomes of `later` stay."""
        staying = {one: self.outcomes.pop(one) for one in later}
        outcomes = _take_some(self.outcomes)
        self.outcomes |= staying
        aborted, released = _take_some(self.aborted), _take_some(self.released)
        entry = ResolveTransactions(tuple(outcomes.items()), tuple(aborted), tuple(released))
        named = [one for one in self.notices if one[0].transaction in outcomes]
        self.notices = [one for one in self.notices if one[0].transaction in self.outcomes]
        return entry, named

    def __bool__(self) -> bool:
        return bool(self.outcomes or self.aborted or self.released)


class _Proposed(NamedTuple):
    """Notices whose transactions are named by a proposed entry."""

    shard: ShardId
    entry: EntryId
    range_version: int
    notices: list[tuple[ParticipantNotice, NodeId]]


class _ProposedPart(NamedTuple):
    """An entry that ends a part of a large transaction."""

    shard: ShardId
    entry: EntryId
    size: int


class Resolutions:
    """Collects what each led shard must resolve, and proposes it as ResolveTransactions entries.

    `is_awaited`: whether a shard gets another entry in this turn, or requests wait for its locks.
    """

    def __init__(
        self,
        host: MultiRaft[ShardStateMachine],
        sender: StatusSender,
        clocks: ShardClocks,
        is_awaited: Callable[[ShardId], bool],
    ) -> None:
        self._host = host
        self._sender = sender
        self._clocks = clocks
        self._is_awaited = is_awaited
        self._pending: dict[ShardId, _Pending] = {}
        self._proposed: list[_Proposed] = []
        self._parts: list[_ProposedPart] = []

    @property
    def is_busy(self) -> bool:
        """Whether an entry waits to be proposed or applied."""
        return bool(self._pending or self._proposed)

    def decided(self, shard: ShardId, transaction: TransactionId, is_committed: bool, time: int = 0) -> None:
        """Apply or drop the prepared writes of a transaction. `time` is its commit time, or 0."""
        pending = self._of(shard)
        pending.outcomes[transaction] = is_committed
        if time:
            pending.times[transaction] = time
        pending.until_ms = self._host.now_ms

    def committed(self, shard: ShardId, notice: ParticipantNotice, sender: NodeId, time: int) -> None:
        """Apply the prepared writes, then report the release to the sender of the notice."""
        pending = self._of(shard)
        pending.until_ms = min(pending.until_ms, self._host.now_ms + OUTCOMES_MS)
        pending.outcomes[notice.transaction] = True
        if time:
            pending.times[notice.transaction] = time
        pending.notices.append((notice, sender))

    def abort(self, shard: ShardId, transaction: TransactionId) -> None:
        """Abort an undecided transaction in its commit shard."""
        pending = self._of(shard)
        pending.aborted[transaction] = None
        pending.until_ms = self._host.now_ms

    def released(self, shard: ShardId, notice: ParticipantNotice) -> None:
        """Note in the commit shard's next entry that a participant has released its locks."""
        self._of(shard).released[notice.transaction, notice.participant] = None

    def propose(self) -> None:
        """Propose the pending entry of each shard that is due and not paused.

        An entry with outcomes is due early if writes or other requests of its shard wait. Writes need a flush anyway.
        """
        now_ms = self._host.now_ms
        self._parts = [part for part in self._parts if self._is_unapplied(part)]
        for shard, pending in list(self._pending.items()):
            is_early = now_ms < pending.until_ms and not (pending.outcomes and self._is_awaited(shard))
            if is_early or shard in self._clocks.paused:
                continue
            self._propose(shard, pending)
            if not pending:
                del self._pending[shard]

    def confirm_releases(self) -> None:
        """Report the participants whose entries are applied."""
        proposed, self._proposed = self._proposed, []
        for proposal in proposed:
            hosted = self._host.hosted.get(proposal.shard)
            if hosted is None or hosted.machine is None or hosted.replica.role is not Role.LEADER:
                continue
            own = hosted.machine.descriptor
            is_changed = own.range_version != proposal.range_version or hosted.machine.merging.state.frozen is not None
            if hosted.replica.term != proposal.entry.term or is_changed:
                continue  # the commit shard repeats the notice
            if hosted.replica.applied < proposal.entry.index:
                self._proposed.append(proposal)
                continue
            for notice, sender in proposal.notices:
                if notice.transaction in hosted.machine.transactions.prepared:
                    continue  # further parts follow, and the commit shard repeats the notice
                participant = _part_in(own, notice.participant)
                self._sender.released(sender, structs.replace(notice, participant=participant))

    def _propose(self, shard: ShardId, pending: _Pending) -> None:
        hosted = self._host.hosted.get(shard)
        if hosted is None or hosted.machine is None or hosted.replica.role is not Role.LEADER:
            pending.take([])
            return
        table = hosted.machine.transactions
        large = [transaction for transaction in pending.outcomes if table.part_count(transaction)]
        part = table.parts_of(large.pop(0))[0] if large and self._has_room(shard) else None
        resolve, notices = pending.take(large)
        if resolve == _NOTHING:
            return
        committed = [
            transaction
            for transaction, is_committed in resolve.outcomes
            if table.decided.get(transaction, is_committed)
        ]
        sets_ttls = any(held.sets_ttls for transaction in committed for held in table.parts_of(transaction))
        if sets_ttls and not self._clocks.before_ttls(hosted, hosted.machine):
            return  # the notice will be repeated
        if pending.times:
            times = tuple([(one, pending.times.pop(one)) for one in committed if one in pending.times])
            if hosted.machine.times.last:  # so all members can apply times
                resolve = TimedResolve(resolve.outcomes, resolve.aborted, resolve.released, times)
        entry = self._host.activate(hosted).propose(EntryKind.RESOLVE, encode(resolve))
        if entry is not None and part is not None:
            self._parts.append(_ProposedPart(shard, EntryId(entry.index, entry.term), part.size))
        if entry is not None and notices:
            version = hosted.machine.descriptor.range_version
            self._proposed.append(_Proposed(shard, EntryId(entry.index, entry.term), version, notices))

    def _has_room(self, shard: ShardId) -> bool:
        """Whether the shard may propose a further part."""
        of_shard = sum([part.shard == shard for part in self._parts])
        return of_shard < _PARTS_OF_SHARD_MAX and sum([part.size for part in self._parts]) < _PART_BYTES_MAX

    def _is_unapplied(self, part: _ProposedPart) -> bool:
        hosted = self._host.hosted.get(part.shard)
        if hosted is None or hosted.replica.role is not Role.LEADER:
            return False
        return hosted.replica.term == part.entry.term and hosted.replica.applied < part.entry.index

    def _of(self, shard: ShardId) -> _Pending:
        pending = self._pending.get(shard)
        if pending is None:
            pending = self._pending[shard] = _Pending(self._host.now_ms)
        return pending


def _take_some[K, V](items: dict[K, V]) -> dict[K, V]:
    """Remove and return the oldest items."""
    if len(items) <= _ITEMS_MAX:
        taken = items.copy()
        items.clear()
        return taken
    return {key: items.pop(key) for key in list(islice(items, _ITEMS_MAX))}


def _part_in(own: ShardDescriptor, participant: Participant) -> Participant:
    """The part of the participant's range that this shard owns."""
    end = min(filter(None, (own.end, participant.end)), default=b"")
    return structs.replace(participant, start=max(own.start, participant.start), end=end)
