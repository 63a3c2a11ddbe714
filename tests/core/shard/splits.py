"""A shard, and the entry that splits it."""

from zkv.core.raft.messages import Entry, EntryKind, Member, Membership
from zkv.core.shard import records
from zkv.core.shard.commands import MAJORITY, Increment, Put, WriteGroup
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shard.key_layout import WriteBatch
from zkv.core.shard.split import Split
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.ids import ClientId, NodeId, ReplicaId, ShardId, TableId
from zkv.storage.memory import MemoryEngine

CLIENT, OTHER = (ClientId(bytes(5) + letter + b"client id!") for letter in (b"b", b"a"))
VOTERS = tuple(Member(ReplicaId(number), NodeId(f"n{number}"), 100 + number) for number in (1, 2, 3))
NEW = tuple(Member(ReplicaId(voter.replica + 10), voter.node, voter.incarnation) for voter in VOTERS)
INFO = ShardDescriptor(ShardId(7), TableId(1), b"c", b"x", 4, Membership(3, VOTERS), partitioner=1)
SPLIT = Split(b"m", 4, 3, ShardId(8), Membership(1, NEW))


class Shard:
    """A state machine on an engine, driven by entries."""

    def __init__(self, replica: int = 2) -> None:
        self.rows = MemoryEngine()
        descriptor = records.ReplicaRecord(INFO, 5)
        self.machine = ShardStateMachine(ReplicaId(replica), descriptor, self.rows, bytes, bytes)

    def apply(self, kind: EntryKind, payload: object) -> list[object]:
        changes: WriteBatch = {}
        entry = Entry(1, self.machine.applied.index + 1, int(kind), records.encode(payload))
        outcomes = self.machine.apply(entry, changes, None)
        self.machine.finish(changes)
        self.rows.apply(changes)
        return list(outcomes)

    def write(self, first: int, *operations: Put | Increment, client: bytes = CLIENT, range_version: int = 4) -> object:
        group = WriteGroup(9, ShardId(7), range_version, 100, client, first, 1, MAJORITY, False, operations)
        return self.apply(EntryKind.BATCH, [group])[0]
