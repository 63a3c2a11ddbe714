"""Messages about spreading: key groups that are cut."""

from zkv.core.message import Message
from zkv.core.protocol.messages import SplitTable
from zkv.ids import ShardId


class SpreadRequest(Message, tag=181, frozen=True, gc=False):
    """Client to coordinator: ask for the shard sizes of the table `name`.

    With an empty `name`, the SpreadAnswer has no sizes.
    """

    id: int
    name: str = ""


class ShardSize(Message, frozen=True, gc=False):
    """The last reported size of a shard.

    `oversized_group` says that the shard is large enough to split, but cannot because it has one key group.
    """

    shard: ShardId
    bytes: int
    oversized_group: bool = False


class SpreadAnswer(Message, tag=182, frozen=True, gc=False):
    """Reply to SpreadRequest. `shards` has the table's shards whose leader has reported a size."""

    id: int
    unused: bool  # Nothing reads this field, but all releases decode its position.
    shards: tuple[ShardSize, ...] = ()


class CutGroup(SplitTable, tag=183, frozen=True, gc=False):
    """Client to coordinator: as SplitTable, also inside a key group. That key group then splits as other keys do."""
