"""One record of prepared writes in memory, with its locks in the order of their keys."""

from bisect import bisect_left, bisect_right
from typing import Final

from zkv.core.shard.transactions.records import PreparedWrites, part_count_of, transaction_of

_LOCK_BYTES: Final = 200  # the memory of one lock, beside its key and value


class PreparedPart:
    """The prepared writes of one part of a transaction, indexed so that conflicts with its locks are found fast.

    `record_key` is its key in the shard metadata. `read_keys` has the single keys that it has only read.

    `part_count`: see PartGroup; 0: the transaction has one batch for each shard. `size`: the bytes of memory.
    """

    __slots__ = (
        "_blind",
        "_ends",
        "_starts",
        "_written",
        "held",
        "part_count",
        "read_keys",
        "record_key",
        "sets_ttls",
        "size",
        "transaction",
    )

    def __init__(self, record_key: bytes, held: PreparedWrites, record_bytes: int) -> None:
        self.record_key = record_key
        self.transaction = transaction_of(record_key)
        self.part_count = part_count_of(record_key)
        self.held = held
        self.size = record_bytes + _LOCK_BYTES * (len(held.writes) + len(held.reads))
        self.sets_ttls = any(ttl_ms not in (0, ~0) for _, ttl_ms in held.ttls)
        self.read_keys = sorted({start for start, end in held.reads if end == start + b"\0"})
        self._written = sorted([write[0] for write in held.writes])
        self._blind: set[bytes] | None = None  # built when a locked row has expired, which is rare
        self._starts: list[bytes] = []  # of the ranges that it has read; they do not overlap
        self._ends: list[bytes] = []
        if len(self.read_keys) < len(held.reads):
            for start, end in sorted([one for one in held.reads if one[1] != one[0] + b"\0"]):
                self._add_range(start, end)

    @property
    def has_ranges(self) -> bool:
        """Whether this part locks a range of several keys."""
        return bool(self._starts)

    def is_blind(self, key: bytes) -> bool:
        """Whether this part replaces the row without relying on its old state."""
        if self._blind is None:
            self._blind = {one for one, ttl_ms in self.held.ttls if ttl_ms < 0}
        return key in self._blind

    def writes_in(self, start: bytes, end: bytes) -> bool:
        """Whether this part writes one of the partition keys [start, end). An `end` of b"" means no end."""
        return _has_key_in(self._written, start, end)

    def first_written(self, start: bytes) -> bytes | None:
        """Return the lowest partition key from `start` on that this part writes, if any."""
        place = bisect_left(self._written, start)
        return self._written[place] if place < len(self._written) else None

    def reads_in(self, start: bytes, end: bytes) -> bool:
        """Whether one of `read_keys` is among the partition keys [start, end)."""
        return _has_key_in(self.read_keys, start, end)

    def has_range_in(self, first: bytes, last: bytes) -> bool:
        """Whether a range that this part has read contains one of the partition keys from `first` to `last`."""
        place = bisect_right(self._starts, last) - 1
        return place >= 0 and (not self._ends[place] or first < self._ends[place])

    def _add_range(self, start: bytes, end: bytes) -> None:
        if not self._ends or (self._ends[-1] and self._ends[-1] < start):
            self._starts.append(start)
            self._ends.append(end)
        elif self._ends[-1] and (not end or end > self._ends[-1]):
            self._ends[-1] = end


def _has_key_in(keys: list[bytes], start: bytes, end: bytes) -> bool:
    place = bisect_left(keys, start)
    return place < len(keys) and (not end or keys[place] < end)
