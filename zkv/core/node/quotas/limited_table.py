"""A table with a quota, as one node sees it: its led shards, and what the coordinator has last reported of all.

With LRU eviction, each shard reports the age of its next row to evict. Its share of the excess follows its size times
the fourth power of that age, so the ages stay close. A new leader or range counts ages from its start, so the other
shards evict more at first. Shares follow only the size once the table has been 5 % above its quota for 2 s.
"""

from math import ceil
from typing import Final, NamedTuple

from zkv import limits
from zkv.core.formats.tables import layout_of
from zkv.core.node.quotas.evictor import Evictor
from zkv.core.node.quotas.full_rule import FullRule
from zkv.core.node.quotas.growth import Growth
from zkv.core.node.quotas.shard_size import ShardSize
from zkv.core.node.refusals import Refusal
from zkv.core.protocol.quotas import SLOWED_ABOVE, Quota, ShardUse, TableUse, eviction_weight
from zkv.core.shard.commands import ABOVE_QUOTA, Reason
from zkv.core.shard.request_groups import WritingGroup
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.ids import ShardId

_ROUND_PARTS: Final = 16  # ages change with evictions, so they share at most the quota divided by this at a time
_SLOWED: Final = Refusal(Reason.OVERLOADED, "the table is written faster than its rows are evicted", 5)


class LedShard(NamedTuple):
    """A shard with one range, in one term of its leader. `evictor` None: the table does not evict."""

    machine: ShardStateMachine
    range_version: int
    term: int
    size: ShardSize
    evictor: Evictor | None


class LimitedTable:
    """Decides for one table with a quota how much each led shard evicts, and which writes are refused.

    `shards` has the shards of the table that this node leads. `ages_ms` has their ages in the last report.
    """

    def __init__(self, quota: Quota, delimiter: bytes) -> None:
        self.quota = quota
        self.delimiter = delimiter
        self.layout = layout_of(quota.name, delimiter)
        self.shards: dict[ShardId, LedShard] = {}
        self.ages_ms: dict[ShardId, int] = {}
        self._use: TableUse | None = None
        self._rule = FullRule()
        self._bookkeeping = 0  # its bytes at this node, with the batches of the request group that is being checked
        self._reported: dict[ShardId, tuple[LedShard, int, int]] = {}  # its size and its evicted bytes at that time
        self._written: int | None = None  # bytes since writes are slowed, plus half of those evicted before

    @property
    def excess(self) -> int:
        """The bytes above the quota; 0 if they are not known."""
        return max(self._use.size - self.quota.max_bytes, 0) if self._use is not None else 0

    @property
    def is_full(self) -> bool:
        """Whether the table is above its quota, and cannot get below it by eviction."""
        return self.excess > 0 and not (self.quota.evicts and self._use is not None and self._use.evictable)

    @property
    def is_guarded(self) -> bool:
        """Whether each write must be checked by `refusal`: the table is full, or its writes wait for evictions."""
        return self.is_full or self._written is not None

    @property
    def unreported_bytes(self) -> int:
        """By how much the shards have changed since the last report."""
        before = {shard: size for shard, (_, size, _) in self._reported.items()}
        return sum([abs(self._size(led) - before.get(shard, 0)) for shard, led in self.shards.items()])

    def report(self, now_ms: int) -> list[ShardUse]:
        """Return the sizes of the counted shards, and lower bounds for the others.

        Rows whose eviction is proposed are left out, or would be owed twice.
        """
        self._reported = {shard: (led, self._size(led), _evicted(led)) for shard, led in self.shards.items()}
        self.ages_ms = {
            shard: led.evictor.age_ms(now_ms)
            for shard, led in self.shards.items()
            if led.evictor is not None and self.quota.is_lru
        }
        return [
            ShardUse(shard, led.range_version, size, led.evictor is None or led.evictor.can_evict)
            for shard, (led, size, _) in self._reported.items()
        ]

    def on_reply(self, use: TableUse, weights: float) -> None:
        """Take the table's sums from the coordinator, and let each shard evict a part of the excess.

        The part follows the shard's size, or its `eviction_weight` if the sum of those `weights` is not 0.
        Only the largest shard rounds its part up to whole values. Otherwise each would evict a value for one byte.
        """
        self._use, owes = use, False
        for shard, (led, size, evicted) in self._reported.items():
            if led.evictor is not None and led.evictor.can_evict:
                share = -(-self.excess * size // use.evictable) if use.evictable else 0
                age_ms = self.ages_ms.get(shard, 0) if weights else 0
                if age_ms:
                    part = min(eviction_weight(size, age_ms) / weights, 1.0)
                    share = ceil(part * min(self.excess, self.quota.max_bytes // _ROUND_PARTS + 1))
                debt = min(share, size) - (led.evictor.evicted - evicted)
                led.evictor.owe(debt, rounds_up=shard == use.largest, age_ms_min=age_ms // 2)
                owes = owes or share > 0
        if not owes or use.size <= self.quota.max_bytes * SLOWED_ABOVE:
            self._written = None
        elif self._written is None:
            self._written = self._evicted_bytes() // 2

    def stop_evicting(self) -> None:
        """Stop evicting and slowing writes, because the sums are too old. A full table still refuses writes."""
        self._written = None
        for led in self.shards.values():
            if led.evictor is not None:
                led.evictor.owe(0)

    def shards_changed(self) -> None:
        """Stop slowing writes: the led shards have changed, so their counts of evicted bytes have begun again."""
        self._written = None

    def refusal(self, machine: ShardStateMachine, group: WritingGroup, size: int) -> Refusal | None:
        """Return why a write of `size` bytes is refused now, or None if it is accepted.

        An accepted write is counted against what the table may still accept, so call this once for each write.
        """
        if self._written is not None and self._written < self._evicted_bytes() // 2:
            self._written += size
            return None
        self._bookkeeping = sum([led.size.bookkeeping for led in self.shards.values()])
        if self._rule.accepts(machine, self.layout, group, self._take):
            return None
        if not self.is_full:
            return _SLOWED
        why = ", and has no row to evict" if self.quota.evicts else ""
        return Refusal(Reason.DISK_FULL, f"{ABOVE_QUOTA} of {self.quota.max_bytes} bytes{why}: {self.quota.name}")

    def _take(self, growth: Growth) -> bool:
        """Count the bookkeeping of a batch, and return whether it fits the table's allowance.

        That is twice as large for batches that free data, so that other writers cannot prevent the claim of a job.
        """
        room = (self.quota.max_bytes + limits.BOOKKEEPING_BYTES) * (2 if growth.frees else 1) - self._bookkeeping
        fits = growth.bookkeeping <= max(room, -growth.data, 0)
        self._bookkeeping += growth.bookkeeping if fits else 0
        return fits

    def _evicted_bytes(self) -> int:
        return sum(map(_evicted, self.shards.values()))

    def _size(self, led: LedShard) -> int:
        size = led.size.size - led.size.unsettled
        size += 0 if led.size.uncounted is None else led.size.uncounted.bytes_min
        return max(size - (led.evictor.pending_bytes if led.evictor is not None else 0), 0)


def _evicted(led: LedShard) -> int:
    return led.evictor.evicted if led.evictor is not None else 0
