"""Messages about spreading: key groups that are cut, and stored forms that release 0.2.0 cannot use. Protocol 4."""

from zkv.core.message import Message
from zkv.core.protocol.messages import SplitTable
from zkv.ids import ShardId


class AllowSpreading(Message, tag=180, frozen=True, gc=False):
    """Client to coordinator: no gateway or document client of release 0.2.0 uses the cluster any more."""

    id: int


class SpreadRequest(Message, tag=181, frozen=True, gc=False):
    """Client to coordinator: request a SpreadAnswer about the shards of this table; "": about none."""

    id: int
    name: str = ""


class ShardSize(Message, frozen=True, gc=False):
    """The last reported size of a shard. `oversized_group`: its only key group, which is too large and not cut yet."""

    shard: ShardId
    bytes: int
    oversized_group: bool = False


class SpreadAnswer(Message, tag=182, frozen=True, gc=False):
    """Whether spreading is allowed; it stays so. `shards`: those whose leader has reported a size."""

    id: int
    is_on: bool
    shards: tuple[ShardSize, ...] = ()


class CutGroup(SplitTable, tag=183, frozen=True, gc=False):
    """Client to coordinator: as SplitTable, also inside a key group. That key group then splits as other keys do."""
