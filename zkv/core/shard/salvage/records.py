"""What a damaged replica does not know, and what a shard has given up to continue from one."""

from zkv.core.message import Message
from zkv.core.shard.transactions.records import Participant, TransactionId
from zkv.ids import ShardId, TableId

KeyRange = tuple[bytes, bytes]  # [start, end) of partition keys; an `end` of b"" means no end


class UnknownLocks(Message, frozen=True, gc=False):
    """The keys that a transaction may have locked. A large one has an unknown number of parts left."""

    transaction: TransactionId
    ranges: tuple[KeyRange, ...]
    is_large: bool


class Unknown(Message, frozen=True, gc=False):
    """Where a damaged replica may differ from a sound one at the same applied index.

    - `rows`: the keys whose rows may be missing.
    - `lacks_state`: sessions, metadata or entries are lost, so any row may lack a write.
    - `lacks_counter`: the version counter is lost.
    - `exact_to`: the versions above it are new ones, which no client has seen. None: there are none.
    - `clients`: for some clients, the sequence number up to which the session may lack results.
    - `commits`: the participants of transactions that may have committed here.
    - `copied_to`: the rows below this key were deleted to make room, because a partial snapshot had them.
    """

    rows: tuple[KeyRange, ...] = ()
    lacks_state: bool = False
    lacks_counter: bool = False
    exact_to: int | None = None
    locks: tuple[UnknownLocks, ...] = ()
    clients: tuple[tuple[bytes, int], ...] = ()
    commits: tuple[tuple[TransactionId, tuple[Participant, ...]], ...] = ()
    copied_to: bytes = b""


class Loss(Message, frozen=True, gc=False):
    """What a shard gave up when it continued from a damaged replica, with the membership of this `version`.

    Rows in `lost` may be missing. Rows in `doubtful`, also of other shards, are kept but may lack recent writes.
    """

    shard: ShardId
    table: TableId
    version: int
    lost: tuple[KeyRange, ...]
    doubtful: tuple[Participant, ...]
