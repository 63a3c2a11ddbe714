"""Quotas: the limit of a table's bytes, and the messages that set it and report the use (rule 53)."""

from enum import IntEnum
from typing import Annotated, Final

from msgspec import Meta

from zkv import limits
from zkv.core.message import Message, Report
from zkv.core.shard.commands import Count
from zkv.core.shardmap.messages import Name
from zkv.ids import ShardId, TableId

Label = Annotated[str, Meta(max_length=32)]
VOLATILE_LRU: Final = "volatile-lru"  # with this label, EVICT_TTL deletes the least recently used rows first
SLOWED_ABOVE: Final = 1.05  # of the quota: writes then wait for evictions


class WhenFull(IntEnum):
    """What a table does above its quota. The number is the wire format."""

    REFUSE = 0  # writes that add bytes fail
    EVICT = 1  # the rows that were least recently read or written are deleted
    EVICT_TTL = 2  # only rows with a TTL are deleted, by their expiry times; without any, as REFUSE

    @property
    def text(self) -> str:
        """The name that users see."""
        return self.name.lower().replace("_", "-")


class Quota(Message, frozen=True, gc=False):
    """The quota of the table with this name. `max_bytes` 0: no limit. `label`: a gateway's name for `when_full`."""

    name: Name
    max_bytes: Count = 0
    when_full: WhenFull = WhenFull.REFUSE
    label: Label = ""

    @property
    def evicts(self) -> bool:
        """Whether the table has a limit, and evicts rows when it is full."""
        return self.max_bytes > 0 and self.when_full is not WhenFull.REFUSE

    @property
    def is_lru(self) -> bool:
        """Whether the least recently used rows are evicted first."""
        return self.when_full is WhenFull.EVICT or (self.when_full is WhenFull.EVICT_TTL and self.label == VOLATILE_LRU)


class Quotas(Message, frozen=True, gc=False):
    """All quotas, by name.

    `version` is the map version at which they were last changed, or 0 if there never was a quota.
    """

    version: int = 0
    tables: tuple[Quota, ...] = ()


class SetQuota(Message, tag=140, frozen=True, gc=False):
    """Client to coordinator: change the quota of each table in `names`. A field that is None stays unchanged.

    `label` is set only together with `when_full`.
    """

    id: int
    names: Annotated[tuple[Name, ...], Meta(min_length=1, max_length=limits.QUOTAS_MAX)]
    max_bytes: Count | None
    when_full: WhenFull | None
    label: Label = ""


class QuotaRequest(Message, tag=141, frozen=True, gc=False):
    """Client to coordinator: request all quotas."""

    id: int


class QuotaAnswer(Message, tag=142, frozen=True, gc=False):
    """Each quota, with the bytes that its table has."""

    id: int
    tables: tuple[tuple[Quota, int], ...]


class ShardUse(Report, frozen=True, gc=False):
    """The bytes of a shard, by its leader. `can_evict` False: it has found no row to evict."""

    shard: ShardId
    range_version: int
    size: int
    can_evict: bool


class UseReport(Report, tag=143, frozen=True, gc=False):
    """Node to coordinator: the sizes of the shards that it leads in tables with a limit.

    `version` is the version of the quotas that the node has. The reply repeats `number`.
    """

    number: int
    version: int
    shards: tuple[ShardUse, ...]


class CountingUseReport(UseReport, tag=147, frozen=True, gc=False):
    """A UseReport in which the sizes of the shards in `counting` are only lower bounds.

    `ages_ms` has the shards of LRU tables, each with the time for which its next row to evict has been unused.
    """

    counting: tuple[ShardId, ...]
    ages_ms: tuple[tuple[ShardId, Count], ...] = ()


class TableUse(Report, frozen=True, gc=False):
    """The bytes of a table, summed by the coordinator.

    `evictable` counts only the shards that can evict. `largest` has the largest `eviction_weight`; 0: there is none.
    """

    table: TableId
    size: int
    evictable: int
    largest: ShardId


class UseReply(Report, tag=144, frozen=True, gc=False):
    """Coordinator to node: the sums of the tables in the UseReport with this `number`, or new quotas.

    `number` is 0 if it answers no report. `quotas` is None if the node has the present version.
    """

    number: int
    quotas: Quotas | None
    tables: tuple[TableUse, ...] = ()


class WeightedUseReply(UseReply, tag=148, frozen=True, gc=False):
    """The reply to a report with ages.

    `weights` has the sum of `eviction_weight` for each table whose shards share the excess by it, and not by size.
    """

    weights: tuple[tuple[TableId, float], ...] = ()


class KnownQuotas(Message, tag=145, frozen=True, gc=False):
    """Node to a coordinator that has lost its map: the quotas that the node stores."""

    quotas: Quotas


def eviction_weight(size: int, age_ms: int) -> int:
    """Return a shard's weight in the sharing of the excess. The high power keeps the ages of the shards close."""
    return size * max(age_ms, 1) ** 4
