"""Messages of the first step of a drop, in which the shards of the table are closed (rule 38).

The commands to nodes are `messages.CloseShard` and `messages.DropShard`.
"""

from typing import Final

from zkv.core.message import Message
from zkv.core.shard.transactions.records import Participant
from zkv.core.shardmap.messages import Name
from zkv.ids import ReplicaId, ShardId, TableId

AWAITED_MAX: Final = 8  # participants in one ClosedShard, besides one for each further table


class ClosedShard(Message, frozen=True, gc=False):
    """The applied state of a shard that accepts no writes any more.

    `commits` is the number of its commit records, and `awaited` has some of the participants that they wait for, at
    least one of each table. The keys [start, end) get no further commit record, so a report never names too few tables.
    """

    shard: ShardId
    table: TableId
    start: bytes
    end: bytes
    member_version: int
    commits: int
    awaited: tuple[Participant, ...] = ()


class ClosedShards(Message, tag=222, frozen=True, gc=False):
    """Node to coordinator: closed shards that it leads. It repeats this until their replicas are deleted.

    `without_commits`: replicas of shards that have lost their majority. Neither their state nor their log has a record.
    """

    shards: tuple[ClosedShard, ...]
    without_commits: tuple[ReplicaId, ...] = ()


class ForceDrop(Message, tag=223, frozen=True, gc=False):
    """Client to coordinator: delete the replicas of a table whose drop waits, although commit records may be left.

    Their transactions lose the writes that other tables have not applied yet. An operator has accepted that.
    """

    id: int
    name: Name
    table_id: TableId
