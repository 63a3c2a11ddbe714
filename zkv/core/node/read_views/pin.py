"""What a node records about each pinned shard."""

from dataclasses import dataclass
from typing import Final

from zkv.core.node.read_views.pinned_shard import PinnedShard
from zkv.ids import ShardId, TableId

PINNED_MAX: Final = 4_096  # shards pinned by all read views of a node; with SQLite, each needs two open files
TOO_MANY: Final = "the node has too many snapshots"

PinKey = tuple[int, ShardId]  # a snapshot and a shard


@dataclass(slots=True)
class Pin:
    """A pinned shard, which can be read once `is_valid` is true. For a leader, that is its reply to ResumeWrites.

    `ends_on_full_disk` is set for a backup that began while the disk had space.
    """

    shard: PinnedShard
    table: TableId
    since_ms: int
    until_ms: int
    is_valid: bool | None = None
    ends_on_full_disk: bool = False
