"""Evicts rows of one led shard until its share of the table's excess is deleted (rule 53).

The dependents of a row, such as the pages of a Redis collection, follow in later entries, and only if that row is gone.
So no value is half evicted. The quota counts dependents as part of their row, so deleting them only frees the disk.
Dependents in other shards, and those that a failed leader leaves, are garbage that the gateways collect.
"""

from collections.abc import Callable
from typing import Final

from zkv import limits
from zkv.core.formats.layout import Layout
from zkv.core.multiraft.work_budget import WorkBudget
from zkv.core.node.quotas.eviction_candidates import Candidates
from zkv.core.node.quotas.recency import Recency
from zkv.core.node.quotas.shard_size import ShardSize, value_of
from zkv.core.shard.eviction import EvictRows
from zkv.core.shard.key_layout import SPACE_BYTES, VERSION_BYTES
from zkv.core.shard.large_values.messages import decode_header
from zkv.core.shard.large_values.rows import has_header
from zkv.core.shard.space_map import read_slice, scan
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shardmap.partitioner import after_prefix

_ENTRY_KEY_BYTES: Final = 256 * 1024
_ENTRIES_MAX: Final = 4  # that are not applied yet
# An old candidate is safe: an eviction names each row's version and skips locked rows (rule 53).
_CANDIDATES_MS: Final = 30_000  # older candidates would pass over rows that expire earlier
_SEARCH_AGAIN_MS: Final = 1_000  # at least, after a search of the whole shard has found nothing
WAITS: Final = -1  # the entry must be proposed again: read caches have some of its rows (rule 58)

# Takes an entry and the number of values that it evicts. Returns its index, or WAITS; 0: it cannot be proposed now.
Propose = Callable[[EvictRows, int], int]


class Evictor:
    """Proposes the entries that evict rows of one led shard.

    `debt` is the number of bytes still to evict, and `evicted` the bytes of all entries proposed so far. `can_evict` is
    False after a search of the whole shard has found no row to evict. Without a `recency`, expiry times give the order.
    """

    def __init__(
        self,
        machine: ShardStateMachine,
        size: ShardSize,
        layout: Layout,
        propose: Propose,
        recency: Recency | None,
        *,
        needs_ttl: bool,
    ) -> None:
        self.debt = 0
        self.evicted = 0
        self.can_evict = True
        self.recency = recency
        self._oldest_ms = 0 if recency is None else recency.began_ms  # the rank of the last candidate that was checked
        self._age_ms_min = 0
        self._rounds_up = False
        self._machine = machine
        self._size = size
        self._layout = layout
        self._propose = propose
        self._candidates = Candidates(machine, layout, recency, needs_ttl=needs_ttl)
        self._entries: list[tuple[int, int]] = []  # the index and the bytes of each one that is not applied
        self._waiting: tuple[EvictRows, int] | None = None  # an entry with its bytes; it counts as proposed
        self._owners: list[tuple[bytes, bytes]] = []  # evicted keys, with the prefixes of their dependents
        self._found_ms = 0
        self._began_ms = 0
        self._search_at_ms = 0
        self._searched_version = 0

    @property
    def pending_bytes(self) -> int:
        """The bytes that proposed entries are going to delete."""
        unproposed = self._waiting[1] if self._waiting is not None else 0
        return unproposed + sum([size for index, size in self._entries if index > self._machine.applied.index])

    @property
    def has_work(self) -> bool:
        """Whether `step` may have something to do before the next call of `owe`."""
        return self.debt > 0 or self._waiting is not None or bool(self._owners) or not self.can_evict

    def age_ms(self, now_ms: int) -> int:
        """For how long the next row to evict has been unused, as far as is known; 0: the order is not by use."""
        return 0 if self.recency is None else max(now_ms - self._oldest_ms, 1)

    def owe(self, debt: int, *, rounds_up: bool = False, age_ms_min: int = 0) -> None:
        """Replace the debt. `rounds_up`: also evict the value that exceeds it.

        The debt ends at a row that was used within `age_ms_min`, because other shards may then have older ones.
        """
        self.debt, self._rounds_up, self._age_ms_min = debt, rounds_up, age_ms_min
        if debt <= 0 and self.can_evict:
            self._candidates.end_sample()

    def step(self, now_ms: int, budget: WorkBudget) -> bool:
        """Read some rows, or propose an entry. Returns False if there is nothing to do now."""
        self._entries = [entry for entry in self._entries if entry[0] > self._machine.applied.index]
        waiting = self._waiting  # a test of the attribute would narrow it: compiled code then rejects None below
        if waiting is not None:
            self._offer(*waiting)
            return self._waiting is None
        if self._owners:
            return not self._entries and self._evict_dependents()
        if not self.can_evict:
            is_changed = self._machine.counter != self._searched_version
            return (
                is_changed and now_ms >= self._search_at_ms and budget.allows(now_ms) and self._search(now_ms, budget)
            )
        if self.debt <= 0:
            return False
        if not self._candidates.found or now_ms - self._found_ms > _CANDIDATES_MS:
            return self._search(now_ms, budget)
        return len(self._entries) < _ENTRIES_MAX and self._evict(now_ms)

    def _search(self, now_ms: int, budget: WorkBudget) -> bool:
        candidates = self._candidates
        self._began_ms = self._began_ms or now_ms
        if not candidates.read(budget, now_ms):
            return True
        if candidates.found:
            self.can_evict, self._found_ms, self._began_ms = True, now_ms, 0
        elif not self._size.is_counted:  # only the size shows that the search has passed all rows
            return True
        elif not self._size.size:
            self.can_evict, self.debt, self._began_ms = True, 0, 0
        elif candidates.barren_bytes >= self._size.size:
            self._searched_version = self._machine.counter
            self._search_at_ms = now_ms + _SEARCH_AGAIN_MS + 10 * (now_ms - self._began_ms)
            self.can_evict, self.debt, self._began_ms, candidates.barren_bytes = False, 0, 0, 0
        return True

    def _evict(self, now_ms: int) -> bool:
        found, is_locked = self._candidates.found, self._machine.transactions.is_locked
        rows: list[tuple[bytes, int]] = []
        size = key_bytes = 0
        while found and size < self.debt and len(rows) < limits.BATCH_OPERATIONS_MAX and key_bytes < _ENTRY_KEY_BYTES:
            candidate = found.pop()
            stored = self._machine.rows.stored({}, candidate.key)
            if (
                stored is None
                or int.from_bytes(stored[:VERSION_BYTES], "big") != candidate.version
                or is_locked(candidate.key)
            ):
                continue
            self._oldest_ms = candidate.rank
            if (size + candidate.size > self.debt and not self._rounds_up) or self.age_ms(now_ms) < self._age_ms_min:
                found.append(candidate)
                self.debt = size
                break
            if self.recency is not None and self.recency.read_ms(candidate.key) > candidate.rank:
                continue
            rows.append((candidate.key, candidate.version))
            prefix = self._prefix(candidate.key, stored)
            self._owners += [(candidate.key, prefix)] if self._has_dependents(prefix) else []
            size += candidate.size
            key_bytes += len(candidate.key)
        is_proposed = self._add_entry(rows, size, needs_ttl=self._candidates.needs_ttl)
        if is_proposed:
            self.debt -= size
            self.evicted += size
        return is_proposed

    def _has_dependents(self, prefix: bytes) -> bool:
        """Whether this shard has dependents with this prefix, and also owns the key `prefix` itself.

        A rename writes its owner row at that key. A shard that cannot see that row must not delete the dependents.
        """
        own = self._machine.descriptor
        is_own = bool(prefix) and own.start <= prefix and not b"" < own.end <= prefix
        return is_own and bool(self._dependents(prefix, 1)[0])

    def _evict_dependents(self) -> bool:
        rows: list[tuple[bytes, bytes]] = []
        has_more = False
        while self._owners and not has_more and len(rows) < limits.BATCH_OPERATIONS_MAX:
            key, prefix = self._owners[-1]
            stored = self._machine.rows.stored({}, key)
            if (stored is None or self._prefix(key, stored) != prefix) and not self._has_other_owner(key, prefix):
                some, has_more = self._dependents(prefix, limits.BATCH_OPERATIONS_MAX - len(rows))
                rows += some
            if not has_more:
                self._owners.pop()
        versions = [(key[SPACE_BYTES:], int.from_bytes(stored[:VERSION_BYTES], "big")) for key, stored in rows]
        return self._add_entry(versions, 0, needs_ttl=False)

    def _has_other_owner(self, key: bytes, prefix: bytes) -> bool:
        """Whether a rename has given these dependents to another row, or may be doing so (`Layout.dependents`)."""
        owner = self._machine.rows.stored({}, prefix)
        return (owner is not None and value_of(owner) != key) or self._machine.transactions.is_locked(prefix)

    def _prefix(self, key: bytes, stored: bytes) -> bytes:
        value = value_of(stored)
        return self._layout.dependents(key, decode_header(value).first if has_header(stored) else value)

    def _dependents(self, prefix: bytes, most: int) -> tuple[list[tuple[bytes, bytes]], bool]:
        machine, own = self._machine, self._machine.descriptor
        end = min(filter(None, (after_prefix(prefix), own.end)), default=b"")
        return read_slice(scan(machine.rows.engine, machine.spaces.ranges(prefix, end)), most)

    def _add_entry(self, rows: list[tuple[bytes, int]], size: int, *, needs_ttl: bool) -> bool:
        entry = EvictRows(self._machine.descriptor.range_version, needs_ttl, tuple(rows))
        return bool(rows) and self._offer(entry, size)

    def _offer(self, entry: EvictRows, size: int) -> bool:
        index = self._propose(entry, len(entry.rows) if size else 0)
        self._waiting = (entry, size) if index == WAITS else None
        if index > 0:
            self._entries.append((index, size))
        return bool(index)
