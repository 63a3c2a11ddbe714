"""Finds the rows of one led shard that are due for deletion, by reading ahead in its expiry index.

All this is a hint, and not replicated. An Expire entry checks each named row again, and a row is gone on time whether
it is deleted or not.
"""

from typing import Final

from zkv import limits
from zkv.core.node.expiry.expiry_heap import ExpiryHeap
from zkv.core.shard.expiry.visibility import NEVER_MS
from zkv.core.shard.state_machine import ShardStateMachine

LOCKED_MS: Final = 100  # between two attempts to delete a row that a transaction has locked
_ENTRY_BYTES: Final = 256 * 1024  # of the keys of one entry
_AHEAD_MS: Final = 1_000  # a read passes the tombstones of renewed TTLs, so it covers only a short time
_AHEAD_MS_MAX: Final = 32_000  # after reads that have found nothing


class DueRows:
    """Finds the expired rows of one replica, for one term and range version.

    Each entry of the index before the position `unread` is in memory, or was named in an Expire entry. That position
    moves forward, so the search does not pass its own tombstones. All times are times of the shard clock.
    """

    def __init__(self, machine: ShardStateMachine, term: int) -> None:
        self.machine = machine
        self.term = term
        self.range_version = machine.descriptor.range_version
        self.unread = machine.rows.index.floor
        self._earliest = ExpiryHeap()
        self._urgent = ExpiryHeap()  # rows that requests wait for, and locked ones; the requests bound their number
        self.ahead_ms = _AHEAD_MS
        machine.expirations.notice = self.add

    def close(self) -> None:
        """End the search, because the replica does not lead any more, or its range has changed."""
        self.machine.expirations.notice = None

    def add(self, key: bytes, expires_at: int) -> None:
        """Note that the row is in the index and due at this time."""
        clock_ms = self.machine.expirations.clock_ms
        if expires_at <= clock_ms:
            self._add_expired(key, clock_ms)
        elif (expires_at, key) >= self.unread:
            self._earliest.discard(key)
        elif self._earliest.size < limits.EXPIRY_HEAP_KEYS:
            self._earliest.add(key, expires_at)
        else:
            self.unread, self.ahead_ms = (expires_at, key), _AHEAD_MS
            self.unread = min(self.unread, (self._earliest.shrink(limits.EXPIRY_HEAP_KEYS // 2), b""))

    def _add_expired(self, key: bytes, clock_ms: int) -> None:
        """Note a row that an entry could not delete, or that was indexed late."""
        if self.machine.transactions.is_locked(key):
            self._urgent.add(key, clock_ms + LOCKED_MS)
        elif self._urgent.size < limits.EXPIRY_HEAP_KEYS:
            self._urgent.add(key, clock_ms)
        else:
            self.unread = min(self.unread, self.machine.rows.index.floor)

    def awaited(self, key: bytes, expires_at: int) -> None:
        """Name the row at this time, whatever the index says: a request waits for it, or its entry was refused."""
        self._urgent.add(key, expires_at)

    def next_ms(self) -> int:
        """When `take` has the next key."""
        return min(self._urgent.next_ms(), self._earliest.next_ms())

    def take(self, horizon_ms: int) -> tuple[bytes, ...]:
        """Remove and return keys that expire by `horizon_ms`, as many as fit into one Expire entry."""
        keys: dict[bytes, None] = {}
        size = 0
        while len(keys) < limits.EXPIRE_KEYS_MAX and size < _ENTRY_BYTES:
            key = self._urgent.take(horizon_ms)
            if key is None:
                key = self._earliest.take(horizon_ms)
            if key is None:
                break
            keys[key] = None
            size += len(key)
        return tuple(keys)

    def read_at_ms(self) -> int:
        """When `read` has work. It waits until the earlier entries in memory are taken."""
        at_ms = self.unread[0]
        is_waiting = self._earliest.size >= limits.EXPIRY_SCAN_ROWS and self._earliest.next_ms() <= at_ms
        return NEVER_MS if is_waiting or at_ms > self.machine.expirations.highest_ms else at_ms

    def read(self, horizon_ms: int) -> int:
        """Read the next entries of the index, and return their number.

        The engine must have all applied entries. The state machine reports later writes by `add`.
        """
        until_ms = horizon_ms + self.ahead_ms
        found = self.machine.rows.index.read(self.unread, until_ms, limits.EXPIRY_SCAN_ROWS)
        for expires_at, key in found:
            self._earliest.add(key, expires_at)
        is_more = len(found) == limits.EXPIRY_SCAN_ROWS
        self.unread = (found[-1][0], found[-1][1] + b"\0") if is_more else (until_ms, b"")
        self.ahead_ms = _AHEAD_MS if found else min(2 * self.ahead_ms, _AHEAD_MS_MAX)
        return len(found)
