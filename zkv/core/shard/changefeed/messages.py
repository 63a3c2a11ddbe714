"""Requests to read the changes of a shard, and the replies."""

from typing import Annotated, Final

from msgspec import Meta

from zkv import limits
from zkv.core.message import Message
from zkv.core.shard.commands import Bound, Count
from zkv.core.shard.key_layout import VERSION_BYTES
from zkv.core.shard.large_values.messages import StoredValue
from zkv.ids import ShardId

Position = Annotated[bytes, Meta(max_length=VERSION_BYTES + limits.KEY_BYTES_MAX + 17)]
START_PAUSE_MS_MAX: Final = 700  # well below the time after which the locks of a transaction count as abandoned

# The cause of a change. EXPIRED: the row was deleted or written after its expiry time.
REQUESTED: Final = 0
EXPIRED: Final = 1
EVICTED: Final = 2


class ReadChanges(Message, tag=23, frozen=True, gc=False):
    """Return the changes of the partition keys [start, end) from `position` on, in the order of their versions.

    If there are none, the leader waits for one until `budget_ms` has passed. An empty position means: from now on. The
    reply then comes at once and has no changes. `prefix` selects the user keys that begin with it. `keep_ms`: the shard
    keeps further changes for at least this long after the last such request. A value of the reply can be a LargeValue.
    """

    id: Count
    shard: ShardId
    range_version: Count
    budget_ms: Annotated[int, Meta(ge=0, le=limits.DEADLINE_MS_MAX)]
    start: Bound
    end: Bound
    prefix: Annotated[bytes, Meta(max_length=limits.KEY_BYTES_MAX)]
    position: Position
    keep_ms: Annotated[int, Meta(ge=1, le=limits.KEEP_CHANGES_MS_MAX)]

    @property
    def count(self) -> int:
        """The number of operations."""
        return 1


class ReadCauses(ReadChanges, tag=41, frozen=True, gc=False):
    """As ReadChanges. If a row has expired or was evicted, the reply is CausedChanges."""


class BeginChanges(ReadChanges, tag=59, frozen=True, gc=False):
    """As ReadChanges without a position, but the feed begins after all committed transactions.

    The start can wait for locks, and writes that are sent meanwhile can precede it. The reply is ChangesBegun. It
    has the position `earlier`, if that is given and no transaction over several shards has written here since then.
    The leader refuses the parts of such transactions for up to `pause_ms` (rule 32).
    """

    earlier: Position = b""
    pause_ms: Annotated[int, Meta(ge=0, le=START_PAUSE_MS_MAX)] = 0


class Changes(Message, tag=6, frozen=True, gc=False):
    """Changes: user key, version, and the new value; None: the row was deleted, or has expired.

    `position`: where the next request continues. It also advances if nothing matched. The changes of an atomic batch
    are in one reply.
    """

    id: int
    changes: tuple[tuple[bytes, int, StoredValue | None], ...]
    position: bytes


class ChangesBegun(Changes, tag=59, frozen=True, gc=False):
    """The reply to BeginChanges."""


class CausedChanges(Changes, tag=41, frozen=True, gc=False):
    """The reply to ReadCauses, with a byte for the cause of each change."""

    causes: bytes
