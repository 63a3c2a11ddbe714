"""The rows of one shard that have changed since the last point of a continuous backup, as of one moment (rule 70)."""

from bisect import bisect_right
from collections.abc import Mapping
from typing import Final

from zkv import limits
from zkv.core.node.read_views.pinned_shard import PinnedShard, StoredRows
from zkv.core.raft.ready import EntryId
from zkv.core.shard.changefeed.records import position_of, unpack_change
from zkv.core.shard.key_layout import SPACE_BYTES, PinningReader, pack_row, unpack_row_with_ttl, with_expiry
from zkv.core.shard.large_values.messages import StoredValue
from zkv.core.shard.large_values.rows import with_flags
from zkv.core.shard.read_views.messages import PinChanges, PinChangesAndClock
from zkv.core.shard.recovery import COUNTER_STEP
from zkv.core.shard.state_machine import ShardStateMachine

Since = tuple[tuple[bytes, int], ...]  # see PinChanges
_DELETED: Final = b""  # in place of a stored row
_SKIPPED: Final = b"-"  # a change of another shard, or one that the last point has. It only counts for the page.
_NO_TIME_LEFT: Final = with_expiry(pack_row(0, b""), 0)


def knows_changes(machine: ShardStateMachine, group: PinChanges) -> bool:
    """Whether the history has each difference between the rows at the last point and now.

    The history lacks the TTLs in old records. After a recovery from one copy, the point may have writes that the shard
    has lost. The history also lacks the time that has passed for a row with a TTL, which only two readings of one clock
    show.
    """
    if isinstance(group, PinChangesAndClock) and not group.has_clock and machine.expirations.has_ttls:
        return False
    since = group.since
    if not since or not machine.history.keep_ms or machine.expirations.old.by_key:
        return False
    own = machine.descriptor
    starts = [own.start, *[start for start, _ in since[1:]]]
    return all(
        0 <= machine.counter - counter < COUNTER_STEP // 2
        and machine.history.has_all(start, end, position_of(counter + 1))
        for start, end, (_, counter) in zip(starts, [*starts[1:], own.end], since, strict=True)
    )


class PinnedChanges(PinnedShard):
    """A pinned shard that returns only what has changed: the kept changes, and then the prepared writes.

    Its work therefore does not grow with the unchanged rows.
    """

    def __init__(self, machine: ShardStateMachine, rows: PinningReader, last: EntryId, since: Since) -> None:
        self._since = since
        self._own = machine.descriptor
        super().__init__(machine, rows, last)
        self._kept_expiry: dict[bytes, int | None] = {}  # of prepared writes that keep the row's TTL
        for part in [part for parts in self.prepared.values() for part in parts if machine.expirations.in_rows]:
            new_ttls = part.held.new_ttls()
            for key in [key for key, _ in part.held.writes if key not in new_ttls]:
                stored = machine.rows.stored({}, key)
                self._kept_expiry[key] = None if stored is None else unpack_row_with_ttl(stored)[1]

    def _open_scans(self, machine: ShardStateMachine, rows: PinningReader) -> list[StoredRows]:
        first = min([counter for _, counter in self._since]) + 1
        if first > machine.counter:
            return []
        return [machine.history.read(self._own.start, self._own.end, position_of(first))]

    def _with_prepared(self, writes: Mapping[bytes, StoredValue | None]) -> StoredRows:
        starts = [start for start, _ in self._since[1:]]
        for scan in self._scans:
            for engine_key, stored in scan:
                change = unpack_change(engine_key[SPACE_BYTES:], stored)
                _, counter = self._since[bisect_right(starts, change.key)]
                is_new = change.version > counter and self._own.owns(change.key)
                yield change.key, _stored(change.version, change.value, change.expires_at) if is_new else _SKIPPED
        for key, value in writes.items():
            yield key, _stored(self.counter + 1, value, self._kept_expiry.get(key))

    def _read(self) -> tuple[tuple[tuple[bytes, bytes], ...], bool]:
        rows: dict[bytes, bytes] = {}
        count = size = 0
        for key, stored in self._rows:
            count, size = count + 1, size + len(key) + len(stored)
            if stored != _SKIPPED:
                rows[self._user(key)] = (self._with_ttl(key, stored) if stored else None) or _NO_TIME_LEFT
            if count >= limits.SCAN_PAGE_ROWS_MAX or size >= limits.SCAN_PAGE_BYTES_MAX:
                return tuple(rows.items()), True
        return tuple(rows.items()), False


def _stored(version: int, value: StoredValue | None, expires_at: int | None) -> bytes:
    return _DELETED if value is None else with_expiry(pack_row(version, *with_flags(value)), expires_at)
