"""Gives the commits of one shard their times. They follow from the log, so all replicas agree (rule 95)."""

from collections.abc import Mapping
from struct import Struct
from typing import Final

from zkv.core.commit_times import as_partial, commit_time_after
from zkv.core.shard.atomic_batch import AtomicBatch
from zkv.core.shard.changefeed.history import ChangeHistory
from zkv.core.shard.changefeed.records import encode, pack_times
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shard.metadata import ShardMetadata
from zkv.core.shard.records import BatchHead
from zkv.core.shard.times.late_commits import LateCommits
from zkv.core.shard.times.marks import MARKS_RECORD, Mark, decode_marks, is_due, thinned
from zkv.core.shard.transactions.locks import TransactionTable
from zkv.core.shard.transactions.records import TransactionId
from zkv.ids import ShardId

_TIMES_RECORD: Final = b"T"  # key in the shard metadata, with `last` and `horizon`
_TIMES: Final = Struct(">QQ")
_NO_TIMES: Final = _TIMES.pack(0, 0)


class ShardTimes:
    """The hybrid logical clock of one replica. Only applied entries change it.

    - `last`: no applied commit is later. Each further commit is later, unless it is prepared here already.
    - `horizon`: the leader may promise times up to this one, because the next leader begins after it (rule 96).
    - `entry_time`: the time in the entry that is being applied, or 0.
    - `given`: for each request group of the last entry with a time, its commit times by sequence number.
    """

    def __init__(
        self, shard: ShardId, metadata: ShardMetadata, history: ChangeHistory, transactions: TransactionTable
    ) -> None:
        self.last: int
        self.horizon: int
        self.last, self.horizon = _TIMES.unpack(metadata.get(_TIMES_RECORD) or _NO_TIMES)
        self.marks = decode_marks(metadata.get(MARKS_RECORD))
        self.late = LateCommits(metadata)
        self.entry_time = 0
        self.given: list[dict[int, int]] = []
        self._shard = shard
        self._old_clients: tuple[bytes, ...] = ()
        self._metadata = metadata
        self._history = history
        self._transactions = transactions

    def begin_entry(self, head: BatchHead, own: ShardDescriptor, counter: int) -> None:
        """Begin to apply a batch with a time. `counter` is the shard's last version.

        The first mark needs an entry with a horizon. Reads before that one got no promise, so the mark is after them.
        """
        self.entry_time, self.horizon, self.given = head.time, max(self.horizon, head.horizon), []
        self._old_clients = head.old_clients
        if head.is_check:
            self.late.check(head.time)
        if not self._history.keep_ms:
            return
        if self.has_marks(own):
            if is_due(self.marks[-1], counter, head.time):
                self._add_mark(own, counter)
        elif head.horizon:
            self.last = max(self.last, head.time)
            self._add_mark(own, counter)
            self.late.add(self.last)  # for the commits that were not kept

    def begin_commit(self, sequence: int, count: int = 1) -> None:
        """Take the next time for the following changes, and note it for `count` numbers from `sequence` on."""
        self.last = time = commit_time_after(max(self.last, self.entry_time), self._shard)
        self.given[-1].update(dict.fromkeys(range(sequence, sequence + count), time))
        if self._history.keep_ms:
            self._use(time)

    def begin_batch(self, client: bytes, batch: AtomicBatch) -> None:
        """As `begin_commit`, for an atomic batch of this client."""
        self.begin_commit(batch.first)
        if batch.participants and client in self._old_clients:
            self.last = as_partial(self.last)
            self._use(self.last)

    def begin_prepared(self, transaction: TransactionId, commit_time: int) -> None:
        """Give the following changes the time of a decided transaction that is prepared here.

        If a client has passed no time on, its commit can be earlier than the prepare, whose time then counts.
        """
        transactions = self._transactions
        if not self.last or transaction not in transactions.prepared:
            return
        time = transactions.times.get(transaction)
        if time is None:  # it was prepared before the shard had times
            time = as_partial(commit_time_after(max(self.last, commit_time), self._shard))
        elif transaction not in transactions.decided:  # all parts of a large transaction get the same time
            time = commit_time if commit_time >= time else as_partial(time)
        transactions.raise_time(transaction, time)
        self.last = max(self.last, time)
        self._use(time)

    def end_entry(self) -> None:
        """Store the clock. Further changes have no time until the next commit begins."""
        self.entry_time, self._history.times = 0, b""
        if self.last or self.horizon:
            self._metadata.put(_TIMES_RECORD, _TIMES.pack(self.last, self.horizon))

    def pass_horizon(self) -> None:
        """Continue after all that a leader may have promised, because another leader or shard takes over."""
        if self.horizon > self.last:
            self.last = self.horizon
            self.end_entry()

    def before_merge(self, own: ShardDescriptor, counter: int) -> None:
        """End the promises and the marks of a shard that is about to be frozen, or to take over its neighbour."""
        if self.has_marks(own):
            self._add_mark(own, counter)
        self.pass_horizon()

    def merge(self, metadata: Mapping[bytes, bytes]) -> None:
        """Continue after the times of a merged shard with these records, and keep its marks."""
        self.last = max(self.last, *_TIMES.unpack(metadata.get(_TIMES_RECORD, _NO_TIMES)))
        self.late.merge(metadata)
        self.set_marks(self.marks + decode_marks(metadata.get(MARKS_RECORD)))
        self.end_entry()

    def has_marks(self, own: ShardDescriptor) -> bool:
        """Whether the last mark is about all keys of the shard. Each commit since then is kept with its time."""
        if not self.marks:
            return False
        mark = self.marks[-1]
        return mark.start <= own.start and (not mark.end or b"" < own.end <= mark.end)

    def set_marks(self, marks: list[Mark]) -> None:
        """Replace the marks."""
        self.marks = thinned(marks)
        if marks:
            self._metadata.put(MARKS_RECORD, encode(self.marks))
        else:
            self._metadata.delete(MARKS_RECORD)

    def _add_mark(self, own: ShardDescriptor, counter: int) -> None:
        dropped = min([part.dropped for part in self._history.parts], default=0)
        kept = [mark for mark in self.marks if mark.version >= dropped]
        self.set_marks([*kept, Mark(counter, self.last, own.start, own.end)])

    def _use(self, time: int) -> None:
        if self.marks:
            self.late.add(time)
        resolved = self._transactions.before_all(self._transactions.prepared, time - 1)
        self._history.times = pack_times(time, resolved)
