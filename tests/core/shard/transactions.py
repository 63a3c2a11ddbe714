"""The commands of a transaction at one shard."""

from tests.core.shard.atomic_groups import atomic_group
from tests.core.shard.merges import Shard
from zkv.core.raft.messages import EntryKind
from zkv.core.shard import records
from zkv.core.shard.atomic_batch import AtomicOperation
from zkv.core.shard.commands import MAJORITY
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shard.transactions.records import CommitShard, Participant, ResolveTransactions, TransactionId
from zkv.ids import ClientId, ReplicaId, TableId

TABLE = TableId(1)
ALICE, BOB = (ClientId(bytes(5) + letter + b"client id!") for letter in (b"a", b"b"))
MINE = TransactionId(ALICE, 1)  # its first operation in the commit shard has number 1
HOME = CommitShard(TABLE, b"a", 1, 1)


def batch(
    shard: Shard,
    first: int,
    *operations: AtomicOperation,
    client: ClientId = ALICE,
    home: CommitShard | None = None,
    participants: tuple[Participant, ...] = (),
) -> object:
    info = shard.machine.descriptor
    group = atomic_group(
        1, info.shard, info.range_version, 100, client, first, 1, MAJORITY, False, operations, home, participants
    )
    return shard.apply((EntryKind.BATCH, [group]))[0]


def resolve(shard: Shard, entry: ResolveTransactions) -> None:
    shard.apply((EntryKind.RESOLVE, entry))


def restart(shard: Shard) -> None:
    record = records.ReplicaRecord(shard.info, 5, 100 + shard.info.shard)
    shard.machine = ShardStateMachine(ReplicaId(shard.info.shard), record, shard.rows, bytes, bytes)
