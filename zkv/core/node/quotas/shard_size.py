"""What the rows of a shard count for in a quota. An `ExactCount` keeps these sums up to date and stores them."""

from typing import Final

from zkv.core.formats.layout import Layout, Weight
from zkv.core.node.quotas.uncounted_rows import UncountedRows
from zkv.core.shard.eviction import is_lock_owner
from zkv.core.shard.key_layout import (
    FLAGS_AT,
    HAS_EXPIRY,
    LARGE_HEADER,
    LARGE_PIECE,
    NEVER_EVICTED,
    ROW_HEADER_BYTES,
    TTL_BYTES,
    WriteBatch,
)
from zkv.core.shard.large_values.messages import decode_header
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shardmap.partitioner import after_prefix

SLICE_ROWS: Final = 1_000
_LOCK_VALUE_BYTES: Final = 1_024  # a row with a longer value is data


def value_of(stored: bytes) -> bytes:
    """The value of a stored row. For a large value, that is the encoded header that names its pieces."""
    return stored[ROW_HEADER_BYTES + (TTL_BYTES if stored[FLAGS_AT] & HAS_EXPIRY else 0) :]


def piece_bytes(stored: bytes) -> int:
    """The size of the large value that the row names, or 0."""
    return decode_header(value_of(stored)).size if stored[FLAGS_AT] & LARGE_HEADER else 0


def row_bytes(layout: Layout, key: bytes, stored: bytes | None) -> int:
    """The bytes of a row in a quota: its partition key, header and value.

    Pieces and dependents count in the row that names them. They are deleted some time after that row. If they counted
    by themselves, other rows would be evicted or refused meanwhile. For the same reason, markers do not count.
    """
    if stored is None or stored[FLAGS_AT] & LARGE_PIECE:
        return 0
    size = len(key) + len(stored) + (piece_bytes(stored) if stored[FLAGS_AT] else 0)
    if not layout.has_dependents:
        return size
    value = value_of(stored)
    if layout.is_marker(key, value):
        return 0
    return 0 if layout.is_dependent(key) else size + layout.dependent_bytes(key, value)


def weight_of(layout: Layout, key: bytes, value: bytes, *, is_never_evicted: bool) -> Weight:
    """The weight of a row that is no large value. Locks are bookkeeping: programs take them in order to delete."""
    if is_never_evicted and len(value) <= _LOCK_VALUE_BYTES and is_lock_owner(value):
        return Weight(bookkeeping=len(key) + len(value))
    return layout.of_group(key).weight(key, value)


def stored_weight(layout: Layout, key: bytes, stored: bytes | None) -> Weight:
    """The bytes of data and of bookkeeping that a stored row counts for.

    A piece and a dependent row (`Layout.is_dependent`) count as 0. The row of a large value counts with its pieces.
    """
    if stored is None or stored[FLAGS_AT] & LARGE_PIECE or layout.is_dependent(key):
        return Weight()
    if stored[FLAGS_AT] & LARGE_HEADER:
        return Weight() if layout.of_group(key).is_large_bookkeeping(key) else Weight(len(key) + piece_bytes(stored))
    return weight_of(layout, key, value_of(stored), is_never_evicted=bool(stored[FLAGS_AT] & NEVER_EVICTED))


class ShardSize:
    """The exact bytes of one replica, for one version of its range. `size` is complete once `is_counted`.

    `elsewhere` is the part of `size` for dependents that may be stored in other shards. `bookkeeping` is the weight of
    the rows that are bookkeeping and not data. `uncounted` has the rows from `position` on; None: all are counted.
    """

    def __init__(self, machine: ShardStateMachine, layout: Layout, position: bytes | None) -> None:
        self.size = 0
        self.elsewhere = 0
        self.bookkeeping = 0
        self._settled = self._settling = 0  # `elsewhere` at the last two calls of `settle`
        self._arrived = self._arrived_before = 0  # see `add_rename`: since the last call of `settle`, and before it
        self._layout = layout
        self._shard_rows = machine.rows
        self._start = machine.descriptor.start
        self._end = machine.descriptor.end
        self.uncounted = None if position is None else UncountedRows(machine.rows.sample, layout, position)

    @property
    def is_counted(self) -> bool:
        """Whether the count has passed all rows."""
        return self.uncounted is None

    def settle_all(self) -> None:
        """Treat all dependents that are counted so far as settled."""
        self._settled = self._settling = self.elsewhere
        self._arrived = self._arrived_before = 0

    @property
    def unsettled(self) -> int:
        """The bytes of dependents that this shard has begun to count only recently.

        They are left out of reports for now: after a rename, the shard of the old name may still report them.
        """
        return max(self.elsewhere - min(self._settled, self._settling), 0) + self._arrived + self._arrived_before

    def settle(self) -> None:
        """Begin the next period of `unsettled`.

        Call it when all leaders have had time to report since the last call.
        """
        self._settled, self._settling = self._settling, self.elsewhere
        self._arrived_before, self._arrived = self._arrived, 0

    def add_rename(self, key: bytes, before: bytes, after: bytes, changes: WriteBatch) -> None:
        """Count dependents as unsettled if this change of an owner row gives them to a row of this shard.

        That happens in a rename from another shard. Dependents that are stored `elsewhere` are unsettled already. See
        `Layout.dependents` for owner rows.
        """
        layout = self._layout
        if not layout.is_owner(key) or self._has_key(value_of(before)) or not self._has_key(value_of(after)):
            return
        stored = self._shard_rows.stored(changes, value_of(after))
        if stored is not None and not self._is_elsewhere(key):
            self._arrived += layout.dependent_bytes(value_of(after), value_of(stored))

    def add(self, key: bytes, stored: bytes | None, sign: int) -> None:
        """Count a row; with the `sign` -1, count it no more."""
        if stored is None:
            return
        layout = self._layout
        size = sign * row_bytes(layout, key, stored)
        self.size += size
        if stored[FLAGS_AT] & NEVER_EVICTED or type(layout) is not Layout:
            self.bookkeeping += sign * stored_weight(layout, key, stored).bookkeeping
        prefix = layout.dependents(key, value_of(stored)) if size and layout.has_dependents else b""
        if prefix and self._is_elsewhere(prefix):
            self.elsewhere += size - sign * (len(key) + len(stored))

    def _has_key(self, key: bytes) -> bool:
        return self._start <= key and not b"" < self._end <= key

    def _is_elsewhere(self, prefix: bytes) -> bool:
        return prefix < self._start or b"" < self._end < after_prefix(prefix)
