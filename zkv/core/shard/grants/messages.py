"""The messages of the read cache (rule 58).

A holder is one cache. A lease is a leader's record for one holder and shard, and a grant is a key in it. While the
lease exists, no granted key changes before the holder has released it. A holder numbers its cached reads by `serial`,
so that a late release cannot end a later grant.
"""

from typing import Annotated, Final

from msgspec import Meta

from zkv import limits
from zkv.core.message import Message
from zkv.core.shard.commands import ClientIdBytes, Count, GetWithTtl, Key, Values
from zkv.ids import ShardId

Keys = Annotated[tuple[Key, ...], Meta(max_length=limits.BATCH_OPERATIONS_MAX)]
ALL_KEYS: Final[tuple[bytes, ...]] = ()


class CachedRead(GetWithTtl, tag=30, frozen=True, gc=False):
    """A linearizable read that asks for grants. The reply is Granted, or Values if there are none."""

    holder: ClientIdBytes
    serial: Count


class Granted(Values, tag=30, frozen=True, gc=False):
    """The rows of a CachedRead. `granted`: for each row, whether its key is now in the lease with this number."""

    lease: int = 0
    granted: tuple[bool, ...] = ()


class HolderRequest(Message, frozen=True, gc=False):
    """A request about the lease of a holder. It is never forwarded."""

    id: Count
    shard: ShardId
    range_version: Count
    budget_ms: Annotated[int, Meta(ge=0, le=limits.DEADLINE_MS_MAX)]
    holder: ClientIdBytes

    @property
    def count(self) -> int:
        """The number of operations."""
        return 1


class RenewLease(HolderRequest, tag=31, frozen=True, gc=False):
    """Open or extend the holder's lease. Invalidations go to the connection of the last such request."""


class Renewed(Message, tag=31, frozen=True, gc=False):
    """The lease with this number exists for at least `lease_ms` more. `lease` 0: nothing is promised."""

    id: int
    lease: int
    lease_ms: int


class RenewWithHits(RenewLease, tag=34, frozen=True, gc=False):
    """A renewal that names keys which the cache has served, so that they count as read."""

    keys: Keys


class WantsHits(Renewed, tag=34, frozen=True, gc=False):
    """The reply to RenewWithHits in an LRU table. After a plain Renewed, the holder names no keys."""


class ReleaseGrants(HolderRequest, tag=32, frozen=True, gc=False):
    """End the grants of these keys. ALL_KEYS also ends the lease. There is no reply.

    The holder has dropped the keys from its cache, and will not store them from the reply to a read up to `serial`.
    """

    serial: Count
    keys: Keys


class Invalidate(Message, tag=32, frozen=True, gc=False):
    """The holder must release these keys, or ALL_KEYS. It answers no request, so `id` is 0."""

    id: int
    shard: ShardId
    keys: Keys


def usable_ms(lease_ms: int) -> int:
    """How long a holder may use a lease, from the send of its request. Both clocks may be wrong by 10 %."""
    return lease_ms * 4 // 5


def usable_ttl_ms(remaining_ms: int) -> int:
    """How long a holder may use a row with this remaining time, from the send of its read."""
    return usable_ms(remaining_ms - limits.LEASE_DRIFT_MS)
