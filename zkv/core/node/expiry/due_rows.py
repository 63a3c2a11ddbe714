"""Finds the rows of one led shard that are due for deletion: by a heap of the earliest expiry times, and by a scan.

All this is a hint, and not replicated. An Expire entry checks each named row again, and a row is gone on time whether
it is deleted or not.
"""

from collections import deque
from typing import Final

from zkv import limits
from zkv.core.node.expiry.expiry_heap import ExpiryHeap
from zkv.core.shard.expiry.visibility import NEVER_MS
from zkv.core.shard.key_layout import FLAGS_AT, HAS_EXPIRY, SPACE_BYTES, expiry_of
from zkv.core.shard.resumable_scan import ResumableScan
from zkv.core.shard.state_machine import ShardStateMachine

LOCKED_MS: Final = 100  # between two attempts to delete a row that a transaction has locked
_ENTRY_BYTES: Final = 256 * 1024  # of the keys of one entry
_SCAN_AGAIN_MS: Final = 1_000  # from the end of a scan to the next


class DueRows:
    """Finds the expired rows of one replica, for one term and range version.

    A heap of at most `capacity` keys has the earliest expiry times. The heap, or the running scan, finds each row that
    expires before `unknown_ms`. At that time the next scan is due. All times are times of the shard clock.
    """

    def __init__(self, machine: ShardStateMachine, term: int, capacity: int) -> None:
        self.machine = machine
        self.term = term
        self.range_version = machine.descriptor.range_version
        self.capacity = capacity
        self.unknown_ms = -NEVER_MS if machine.expirations.in_rows else NEVER_MS
        self._earliest = ExpiryHeap()
        self._urgent = ExpiryHeap()  # rows that requests wait for, and locked ones; the requests bound their number
        self._found: deque[bytes] = deque()  # by the scan, and due
        self._scan: ResumableScan | None = None
        self._scan_at_ms = -NEVER_MS
        machine.expirations.notice = self.add

    def close(self) -> None:
        """End the search, because the replica does not lead any more, or its range has changed."""
        self.machine.expirations.notice = None
        self.pause_scan()

    def add(self, key: bytes, expires_at: int) -> None:
        """Note that the row has got this expiry time."""
        clock_ms = self.machine.expirations.clock_ms
        if expires_at <= clock_ms:
            self._urgent.add(key, clock_ms + LOCKED_MS if self.machine.transactions.is_locked(key) else clock_ms)
        else:
            self._remember(key, expires_at)

    def awaited(self, key: bytes, expires_at: int) -> None:
        """A request waits for the row, so it must be deleted on time."""
        self._urgent.add(key, expires_at)

    def next_ms(self) -> int:
        """When `take` has the next key."""
        return -NEVER_MS if self._found else min(self._urgent.next_ms(), self._earliest.next_ms())

    def take(self, horizon_ms: int) -> tuple[bytes, ...]:
        """Remove and return keys that expire by `horizon_ms`, as many as fit into one Expire entry."""
        keys: dict[bytes, None] = {}
        size = 0
        while len(keys) < limits.EXPIRE_KEYS_MAX and size < _ENTRY_BYTES:
            key = self._urgent.take(horizon_ms)
            if key is None:
                key = self._earliest.take(horizon_ms)
            if key is None and not self._found:
                break
            key = self._found.popleft() if key is None else key
            keys[key] = None
            size += len(key)
        return tuple(keys)

    def fit(self, capacity: int) -> None:
        """Set the capacity of the heap. If it is exceeded, forget the latest keys until half of it is used."""
        self.capacity = capacity
        if self._earliest.size > capacity:
            self.unknown_ms = min(self.unknown_ms, self._earliest.shrink(capacity // 2))

    def _remember(self, key: bytes, expires_at: int) -> None:
        if expires_at >= self.unknown_ms:
            self._earliest.discard(key)
            return
        self._earliest.add(key, expires_at)
        if self._earliest.size > self.capacity:
            self.fit(self.capacity)

    # The scan --------------------------------------------------------------------------------------------------------

    def scan_at_ms(self) -> int:
        """When `scan` has work. It waits until the rows that it has found are deleted."""
        if self._scan is None:
            return max(self.unknown_ms, self._scan_at_ms)
        return -NEVER_MS if len(self._found) < limits.EXPIRE_KEYS_MAX else NEVER_MS

    def scan(self, horizon_ms: int) -> int:
        """Read the next slice of rows, in key order. Returns the number of due ones.

        The engine must have all applied entries. The state machine reports later writes by `add`.
        """
        if self._scan is None:
            own = self.machine.rows
            self._scan, self.unknown_ms = ResumableScan(own.engine, self.machine.row_ranges(), own.tombstones), NEVER_MS
        rows, is_more = self._scan.read(limits.EXPIRY_SCAN_ROWS)
        before = len(self._found)
        for engine_key, stored in rows:
            if stored[FLAGS_AT]:
                self._meet(engine_key[SPACE_BYTES:], stored, horizon_ms)
        if not is_more:
            self._scan, self._scan_at_ms = None, horizon_ms + _SCAN_AGAIN_MS
        return len(self._found) - before

    def _meet(self, key: bytes, stored: bytes, horizon_ms: int) -> None:
        """Queue a scanned row for deletion if it expires by `horizon_ms`. A later expiry time may go into the heap.

        The row may have changed since the scan opened its iterator.
        """
        if not stored[FLAGS_AT] & HAS_EXPIRY:
            return
        expires_at = expiry_of(stored)
        if expires_at <= horizon_ms:
            self._found.append(key)
        elif expires_at < self.unknown_ms and key not in self._earliest:
            self._remember(key, expires_at)

    def pause_scan(self) -> None:
        """Let the engine free old data. The scan continues at its next key."""
        if self._scan is not None:
            self._scan.pause()
