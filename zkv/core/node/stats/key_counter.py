"""The exact number of Redis keys in the led shards for which clients ask: one count, and then each change.

Each change costs the leader a read of the old row. So it forgets a count for which no client asks any more.
"""

from bisect import bisect
from typing import Final

from zkv import limits
from zkv.core.multiraft.multiraft import LocalReplica, MultiRaft
from zkv.core.raft.replica import Role
from zkv.core.shard.commands import Page, ScanGroup
from zkv.core.shard.key_counts import KeyCounts, encode_counts
from zkv.core.shard.key_layout import FLAGS_AT, HAS_EXPIRY, ROW_HEADER_BYTES, SPACE_BYTES, WriteBatch
from zkv.core.shard.large_values.rows import USER_ENGINE_KEY_BYTES_MAX
from zkv.core.shard.resumable_scan import ResumableScan
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shardmap.table_layouts import is_redis_key
from zkv.ids import ShardId

_KEPT_MS: Final = 3_600_000  # after the last request
_CHECK_MS: Final = 1_000
Hosted = LocalReplica[ShardStateMachine]


class _Count:
    """The key counts of one shard. They cover the rows before the position of `scan`, or all rows once it is None."""

    def __init__(self, hosted: Hosted, machine: ShardStateMachine) -> None:
        self.machine = machine
        self.term = hosted.replica.term
        self.range_version = machine.descriptor.range_version
        self.ranges = machine.row_ranges()
        self.scan: ResumableScan | None = ResumableScan(machine.rows.engine, self.ranges, machine.rows.tombstones)
        self.keys = self.expiring = self.rows = self.expired = self.size = self.asked_ms = 0

    def is_current(self, hosted: Hosted | None) -> bool:
        """Whether the replica has led the same range since the count began."""
        if hosted is None or hosted.machine is not self.machine or hosted.replica.role is not Role.LEADER:
            return False
        is_same = hosted.replica.term == self.term and self.machine.descriptor.range_version == self.range_version
        return is_same and self.machine.row_ranges() == self.ranges

    def add(self, engine_key: bytes, stored: bytes | None, sign: int) -> None:
        """Add or subtract a row."""
        self.size += 0 if stored is None else sign * (len(engine_key) - SPACE_BYTES + len(stored))
        if stored is None or len(engine_key) > USER_ENGINE_KEY_BYTES_MAX:
            return
        self.rows += sign
        flags = stored[FLAGS_AT]  # a marker has none
        if is_redis_key(engine_key[SPACE_BYTES:], b"" if flags else stored[ROW_HEADER_BYTES : ROW_HEADER_BYTES + 1]):
            self.keys += sign
            self.expiring += sign if flags & HAS_EXPIRY else 0
            self.expired += sign < 0 and self.machine.rows.is_gone(engine_key[SPACE_BYTES:], stored)

    def go_on(self) -> None:
        """Count the next rows, as they are now."""
        scan = self.scan
        if scan is not None:
            rows, is_more = scan.read(limits.COUNTED_ROWS)
            scan.pause()
            for key, stored in rows:
                self.add(key, stored, 1)
            self.scan = scan if is_more else None


class KeyCounter:
    """Keeps the exact key counts of one node's shards. While there are `counts`, each turn must call `add`."""

    def __init__(self, host: MultiRaft[ShardStateMachine]) -> None:
        self.counts: dict[ShardId, _Count] = {}
        self._host = host
        self._ranges: list[tuple[bytes, bytes, _Count]] = []
        self._starts: list[bytes] = []
        self._check_ms = 0

    def page(self, hosted: Hosted, group: ScanGroup) -> Page:
        """Return a leader's reply to CountKeys. While the count is incomplete, each call counts further rows.

        Until the count is complete, the page is empty and tells the client to ask again.
        """
        machine, count = hosted.machine, self.counts.get(hosted.shard)
        assert machine is not None
        if count is None or not count.is_current(hosted):
            count = self.counts[hosted.shard] = _Count(hosted, machine)
            count.asked_ms = self._host.now_ms
            self._keep_current()
        count.asked_ms = self._host.now_ms
        count.go_on()
        if count.scan is not None:
            return Page(group.id, (), True, group.start)
        counts = encode_counts(KeyCounts(count.keys, count.expiring, count.rows, count.expired, count.size))
        return Page(group.id, ((machine.descriptor.start, 0, counts),), False, b"")

    def add(self, changes: WriteBatch) -> None:
        """Update the counts by the changes of a turn. Call it before the engine gets them: it reads the old rows."""
        if self._host.now_ms >= self._check_ms:
            self._keep_current()
        starts, ranges, get = self._starts, self._ranges, self._host.rows.get
        for key, stored in changes.items():
            place = bisect(starts, key) - 1
            if place < 0 or key >= ranges[place][1]:
                continue
            count = ranges[place][2]
            if count.scan is None or key[SPACE_BYTES:] < count.scan.next_key:
                count.add(key, get(key), -1)
                count.add(key, stored, 1)

    def _keep_current(self) -> None:
        """Drop the counts that are unused or outdated, and index the rest by their ranges, which do not overlap."""
        hosted, now_ms = self._host.hosted, self._host.now_ms
        self._check_ms = now_ms + _CHECK_MS
        self.counts = {
            shard: count
            for shard, count in self.counts.items()
            if now_ms < count.asked_ms + _KEPT_MS and count.is_current(hosted.get(shard))
        }
        ranges = [(start, end, count) for count in self.counts.values() for start, end in count.ranges if start < end]
        self._ranges = sorted(ranges, key=lambda one: one[0])
        self._starts = [start for start, _, _ in self._ranges]
