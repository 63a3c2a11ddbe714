"""The search for expired rows in all shards that a node leads: it shares memory and time between them."""

from collections.abc import Callable
from typing import Final

from zkv import limits
from zkv.core.multiraft.multiraft import LocalReplica, MultiRaft
from zkv.core.node.expiry.due_rows import DueRows
from zkv.core.raft.replica import Role
from zkv.core.shard.expiry.visibility import NEVER_MS
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.ids import ShardId

Hosted = LocalReplica[ShardStateMachine]

_SLICE_MS: Final = 10  # between two slices of a scan
_FULL_SLICE_MS: Final = 5  # between two slices, if an eighth of the last slice was due
_SHARE_MS: Final = 1_000  # then the scan of the next shard continues
_SHARDS_MIN: Final = 5  # one heap gets at most this part of the node's keys, so that it is sorted quickly


class ExpirySearch:
    """Keeps a `DueRows` for each shard that this node leads and that stores expiry times in its rows.

    `horizon_ms`: the time up to which the rows of a shard are due now.
    """

    def __init__(
        self, host: MultiRaft[ShardStateMachine], horizon_ms: Callable[[Hosted, ShardStateMachine], int]
    ) -> None:
        self.shards: dict[ShardId, DueRows] = {}
        self._host = host
        self._horizon_ms = horizon_ms
        self._scanned: ShardId | None = None  # only its scan has an open iterator
        self._slice_at_ms = self._share_until_ms = 0

    def of(self, hosted: Hosted, machine: ShardStateMachine) -> DueRows:
        """The search in a shard that this node leads. It begins again after a change of the term or the range."""
        due = self._current(hosted.shard)
        if due is None:
            due = self.shards[hosted.shard] = DueRows(machine, hosted.replica.term, self._capacity())
        return due

    def observe(self) -> None:
        """Follow changes of leaders and ranges."""
        for shard in list(self.shards):
            self._current(shard)
        for hosted in self._host.hosted.values():
            if hosted.machine is not None and hosted.machine.expirations.in_rows and hosted.replica.role is Role.LEADER:
                self.of(hosted, hosted.machine)
        for due in self.shards.values():
            due.fit(self._capacity())

    def scan(self) -> int:
        """Read one slice of one shard, if a scan is due. Returns when this must be called next."""
        now_ms = self._host.now_ms
        if now_ms < self._slice_at_ms:
            return self._slice_at_ms
        if self._scanned in self.shards and now_ms >= self._share_until_ms:
            assert self._scanned is not None
            self.shards[self._scanned] = self.shards.pop(self._scanned)  # the others come first
            self._turn_to(None)
        next_ms = NEVER_MS
        for shard in [self._scanned, *self.shards] if self._scanned is not None else list(self.shards):
            due = self._current(shard)
            if due is None:
                continue
            horizon_ms = self._horizon_ms(self._host.hosted[shard], due.machine)
            if due.scan_at_ms() <= horizon_ms:
                self._turn_to(shard)
                is_full = 8 * due.scan(horizon_ms) >= limits.EXPIRY_SCAN_ROWS
                self._slice_at_ms = now_ms + (_FULL_SLICE_MS if is_full else _SLICE_MS)
                return self._slice_at_ms
            next_ms = min(next_ms, now_ms + due.scan_at_ms() - horizon_ms)
        return next_ms

    def _turn_to(self, shard: ShardId | None) -> None:
        if shard != self._scanned:
            if self._scanned is not None and self._scanned in self.shards:
                self.shards[self._scanned].pause_scan()
            self._scanned, self._share_until_ms = shard, self._host.now_ms + _SHARE_MS

    def _current(self, shard: ShardId) -> DueRows | None:
        """Return the shard's search, or None. If the leadership or range has changed, end it and return None."""
        due, hosted = self.shards.get(shard), self._host.hosted.get(shard)
        if due is None:
            return None
        if (
            hosted is not None
            and hosted.machine is due.machine
            and hosted.replica.role is Role.LEADER
            and (hosted.replica.term, due.machine.descriptor.range_version) == (due.term, due.range_version)
        ):
            return due
        self.shards.pop(shard).close()
        return None

    def _capacity(self) -> int:
        return max(2, limits.EXPIRY_HEAP_KEYS // max(_SHARDS_MIN, len(self.shards)))
