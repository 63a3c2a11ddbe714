"""Sums the sizes that leaders report for tables with a quota, and sends the quotas to the nodes.

The sums are running sums: a report costs as much as it has shards. A size counts only for the range that the map shows,
so no row counts twice during a split, a merge or a change of leader (rule 53).
"""

from collections import Counter
from typing import Final, NamedTuple

from zkv.core.coordinator.nodes.liveness import Liveness
from zkv.core.coordinator.state.state import CoordinatorState
from zkv.core.message import Message
from zkv.core.protocol.quotas import (
    SLOWED_ABOVE,
    CountingUseReport,
    Quota,
    ShardUse,
    TableUse,
    UseReply,
    UseReport,
    WeightedUseReply,
    eviction_weight,
)
from zkv.core.shardmap.messages import MapDelta
from zkv.ids import ShardId, TableId

RESEND_MS: Final = 500
# If writes are slowed for longer, the shards share the excess by size. This time-out changes only which rows are
# evicted.
SLOWED_MS: Final = 2_000
_NO_SHARD: Final = ShardId(0)


class _Counted(NamedTuple):
    table: TableId
    use: ShardUse
    age_ms: int  # 0: not reported


class TableSizes:
    """The last reported size of each shard, and the sums of each table."""

    def __init__(self, state: CoordinatorState, liveness: Liveness) -> None:
        self._state = state
        self._liveness = liveness
        self._shards: dict[ShardId, _Counted] = {}
        self._sizes = Counter[TableId]()
        self._evictable = Counter[TableId]()
        self._weights = Counter[TableId]()
        self._without_age = Counter[TableId]()  # the number of such shards
        self._slowed_since_ms: dict[TableId, int] = {}
        self._largest: dict[TableId, ShardId] = {}
        self._next_largest: dict[TableId, ShardId] = {}
        self._recounts: dict[TableId, tuple[int, set[ShardId]]] = {}  # the sum before, and the shards not counted since
        self._confirmed: dict[bytes, int] = {}  # the version of the quotas at each connection
        self._evicting = (0, dict[str, int]())  # a version of the quotas, and the limits of its tables that evict
        self._limited: set[str] = set()
        self._sent_version = 0
        self._send_at_ms = 0

    def clear(self) -> None:
        """Forget all reports."""
        for known in (self._shards, self._sizes, self._evictable, self._largest, self._recounts, self._confirmed):
            known.clear()
        for by_table in (self._weights, self._without_age, self._slowed_since_ms, self._next_largest):
            by_table.clear()

    def record(self, source: bytes, report: UseReport) -> UseReply:
        """Store the shard sizes in a node's report, and return the reply with the sums of their tables.

        If the node has another version of the quotas, the sizes are ignored and the reply has the quotas instead.
        """
        quotas, tables = self._state.quotas, dict[TableId, None]()
        self._confirmed[source] = report.version
        if report.version != quotas.version:
            return UseReply(report.number, quotas)
        counting = set(report.counting if isinstance(report, CountingUseReport) else ())
        ages_ms = dict(report.ages_ms if isinstance(report, CountingUseReport) else ())
        for use in report.shards:
            info = self._state.map.shards.get(use.shard)
            if info is not None:
                tables[info.table] = None
                age_ms = ages_ms.get(use.shard, 0)
                counted = _Counted(info.table, use, age_ms) if use.range_version == info.range_version else None
                self._count(use.shard, counted, is_exact=use.shard not in counting)
        self._find_largest([self._shards[one.shard] for one in report.shards if one.shard in self._shards])
        if self._evicting[0] != quotas.version:
            self._evicting = (quotas.version, {quota.name: quota.max_bytes for quota in quotas.tables if quota.evicts})
        uses = tuple(map(self._use, tables))
        if not ages_ms:
            return UseReply(report.number, None, uses)
        weights = [(table, float(self._weights[table])) for table in tables if self._shares_by_age(table)]
        return WeightedUseReply(report.number, None, uses, tuple(weights))

    def map_changed(self, delta: MapDelta) -> None:
        """Forget the sizes of the shards that the delta drops, splits or merges.

        The table's former sum stays as a lower bound until its changed shards have reported exact sizes.
        """
        changed = [
            info
            for info in delta.shards
            if info.shard in self._shards and self._shards[info.shard].use.range_version != info.range_version
        ]
        for table in [info.table for info in changed]:
            self._recounts.setdefault(table, (self._sizes[table], set()))
        for shard in (*delta.dropped_shards, *[info.shard for info in changed]):
            self._count(shard, None)
        for info in delta.shards:
            if info.table in self._recounts and info.shard not in self._shards:
                self._recounts[info.table][1].add(info.shard)
        for _, missing in self._recounts.values():
            missing.difference_update(delta.dropped_shards)
        for table in delta.dropped_tables:
            del self._sizes[table], self._evictable[table], self._weights[table], self._without_age[table]
            self._slowed_since_ms.pop(table, None)
            self._largest.pop(table, None)
            self._next_largest.pop(table, None)
        self._recounts = {table: one for table, one in self._recounts.items() if one[1]}

    def due(self) -> list[tuple[bytes, Message]]:
        """Return the quotas for each node that has not confirmed them: a new version at once, then every RESEND_MS."""
        quotas, now_ms = self._state.quotas, self._liveness.now_ms
        if not quotas.version or (quotas.version == self._sent_version and now_ms < self._send_at_ms):
            return []
        if quotas.version != self._sent_version:
            self._forget_unlimited()
        self._sent_version, self._send_at_ms = quotas.version, now_ms + RESEND_MS
        sources = [one.source for one in self._liveness.connections.values()]
        self._confirmed = {source: self._confirmed.get(source, 0) for source in sources}
        return [(source, UseReply(0, quotas)) for source in sources if self._confirmed[source] != quotas.version]

    def node_registered(self, source: bytes) -> None:
        """Send the quotas to this node again, because it may have restarted and lost them."""
        self._confirmed.pop(source, None)

    def quotas(self) -> tuple[tuple[Quota, int], ...]:
        """Return each quota with the bytes of its table.

        The bytes are 0 if it has no limit: no node counts them then.
        """
        tables = [(quota, self._state.map.table(quota.name)) for quota in self._state.quotas.tables]
        return tuple([(quota, self._size(table.table) if table is not None else 0) for quota, table in tables])

    def statistics(self) -> dict[str, dict[str, dict[str, int | str]]]:
        """Return the limit, the action when full and the used bytes of each limited table, for the status."""
        rows: dict[str, dict[str, int | str]] = {
            quota.name: {"max_bytes": quota.max_bytes, "when_full": quota.when_full.text, "used_bytes": size}
            for quota, size in self.quotas()
            if quota.max_bytes
        }
        return {"quotas": rows}

    def _forget_unlimited(self) -> None:
        """Forget the sizes of tables that have lost their limit.

        Nodes no longer report these tables, so the sizes would be outdated if a limit is set again.
        """
        before, self._limited = self._limited, {quota.name for quota in self._state.quotas.tables if quota.max_bytes}
        for table in filter(None, map(self._state.map.table, before - self._limited)):
            self._recounts.pop(table.table, None)
            for info in self._state.map.shards_of(table.table):
                self._count(info.shard, None)

    def _size(self, table: TableId) -> int:
        """Return the bytes of a table.

        After a split or merge, they stay at least as before until the new shards are counted.
        """
        return max(self._sizes[table], self._recounts[table][0] if table in self._recounts else 0)

    def _use(self, table: TableId) -> TableUse:
        """Return the sums of a table for its nodes.

        A table that evicts gets only the reported bytes. The sum from before a split does not fall when rows are
        evicted, so it would cause too many evictions.
        """
        size = self._sizes[table] if self._state.map.tables[table].name in self._evicting[1] else self._size(table)
        return TableUse(table, size, self._evictable[table], self._largest.get(table, _NO_SHARD))

    def _find_largest(self, reported: list[_Counted]) -> None:
        """Choose the shard that rounds its share up.

        Ages change between reports. So a shard keeps this task until it has reported what it has evicted for it.
        """
        for table, use, _ in reported:
            if self._weight_of(use.shard) > self._weight_of(self._next_largest.get(table, _NO_SHARD)):
                self._next_largest[table] = use.shard
        for table, use, age_ms in reported:
            largest = self._largest.get(table, _NO_SHARD)
            if not age_ms or largest == use.shard or not self._weight_of(largest):
                self._largest[table] = self._next_largest.get(table, _NO_SHARD)

    def _shares_by_age(self, table: TableId) -> bool:
        """Whether all shards have ages, and eviction keeps up. It does not if the oldest shard has lost its leader."""
        max_bytes, now_ms = self._evicting[1].get(self._state.map.tables[table].name, 0), self._liveness.now_ms
        since_ms = self._slowed_since_ms.pop(table, now_ms)
        if self._sizes[table] > max_bytes * SLOWED_ABOVE:
            self._slowed_since_ms[table] = since_ms
        return now_ms - since_ms < SLOWED_MS and not self._without_age[table]

    def _weight_of(self, shard: ShardId) -> int:
        return _weight(self._shards[shard]) if shard in self._shards else 0

    def _count(self, shard: ShardId, new: _Counted | None, *, is_exact: bool = True) -> None:
        if new is not None and not is_exact:
            self._recounts.setdefault(new.table, (self._sizes[new.table], set()))[1].add(shard)
        for sign, counted in ((-1, self._shards.pop(shard, None)), (1, new)):
            if counted is not None:
                self._sizes[counted.table] += sign * counted.use.size
                self._evictable[counted.table] += sign * counted.use.size * counted.use.can_evict
                self._weights[counted.table] += sign * _weight(counted)
                self._without_age[counted.table] += sign * (not counted.age_ms)
        if new is not None:
            self._shards[shard] = new
        if new is not None and is_exact:
            _, missing = self._recounts.get(new.table, (0, set()))
            missing.discard(shard)
            if not missing:
                self._recounts.pop(new.table, None)


def _weight(counted: _Counted) -> int:
    return eviction_weight(counted.use.size, counted.age_ms) if counted.use.can_evict else 0
