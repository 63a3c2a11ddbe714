"""Which rows are gone, and how the others appear in a reply (rule 34).

A row is gone if its stored expiry time is not after the applied shard clock. Reads and conditions treat it as absent,
although it is deleted only later. A locked row is never gone, because a transaction relies on it. A prepare deletes the
gone rows that it locks, so that none of them returns. Neither rule holds for the lock of a blind put: a put without a
condition, which does not rely on the old row.
"""

from collections.abc import Callable, Mapping
from typing import Final

from zkv.core.shard.key_layout import FLAGS_AT, HAS_EXPIRY, expiry_of, with_expiry

NEVER_MS: Final = 2**62


def is_gone(key: bytes, stored: bytes, clock_ms: int, keeps_row: Callable[[bytes], bool]) -> bool:
    """Whether the stored row with this partition key is gone at this time."""
    if not stored[FLAGS_AT] & HAS_EXPIRY:
        return False
    return expiry_of(stored) <= clock_ms and not keeps_row(key)


class ExpiryFilter:
    """Hides the rows that are gone at `clock_ms` from one read, and notes which shown row expires next.

    `old` has the expiry times that are not stored in their rows (`OldRecords`).

    `next_ms` and `next_key`: the first of the shown rows that expires after `clock_ms`.
    `held_key`: a shown row that has expired, and that only a lock keeps. `has_hidden`: a row was gone.
    `shown`: if the caller sets it, it gets the expiry time of each shown row that has one.
    """

    __slots__ = ("_keeps_row", "_old", "clock_ms", "has_hidden", "held_key", "next_key", "next_ms", "shown")

    def __init__(self, clock_ms: int, old: Mapping[bytes, int], keeps_row: Callable[[bytes], bool]) -> None:
        self.clock_ms = clock_ms
        self.has_hidden = False
        self.next_ms = NEVER_MS
        self.next_key = b""
        self.held_key: bytes | None = None
        self.shown: dict[bytes, int] | None = None
        self._old = old
        self._keeps_row = keeps_row

    @property
    def has_old_records(self) -> bool:
        """Whether a row without flags can have a TTL."""
        return bool(self._old)

    def expiry(self, key: bytes, stored: bytes) -> int | None:
        """The expiry time of a stored row, or None."""
        return expiry_of(stored) if stored[FLAGS_AT] & HAS_EXPIRY else self._old.get(key)

    def shows(self, key: bytes, stored: bytes) -> bool:
        """Whether the stored row exists for a reader."""
        expires_at = self.expiry(key, stored)
        if expires_at is None:
            return True
        if expires_at <= self.clock_ms:
            if is_gone(key, stored, self.clock_ms, self._keeps_row):
                self.has_hidden = True
                return False
            self.held_key = key
        elif expires_at < self.next_ms:
            self.next_ms, self.next_key = expires_at, key
        if self.shown is not None:
            self.shown[key] = expires_at
        return True

    def row(self, key: bytes, stored: bytes) -> bytes | None:
        """The row as a reply has it, without its expiry time. None: it is gone."""
        return with_expiry(stored, None) if self.shows(key, stored) else None

    def row_with_ttl(self, key: bytes, stored: bytes, now_ms: int) -> bytes | None:
        """As `row`, with the time that remains at `now_ms` of the shard clock (`unpack_row_with_ttl`)."""
        if not self.shows(key, stored):
            return None
        expires_at = self.expiry(key, stored)
        return stored if expires_at is None else with_expiry(stored, max(0, expires_at - now_ms))
