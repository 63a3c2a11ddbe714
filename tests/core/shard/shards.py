"""The state machine of a shard on rows in memory, and two clients."""

from collections.abc import Iterator
from functools import partial

from zkv.core.raft.messages import Entry, EntryKind, Member, Membership
from zkv.core.shard import records
from zkv.core.shard.commands import (
    Operation,
    Rejected,
    Result,
    WriteGroup,
)
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shard.key_layout import Row, WriteBatch, unpack_row
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shardmap.messages import Partitioner
from zkv.core.shardmap.partitioner import partition_key, user_key
from zkv.ids import ClientId, NodeId, ReplicaId, ShardId, TableId

ALICE = ClientId(b"\0\0\0\0\0\x09" + b"a" * 10)
BOB = ClientId(b"\0\0\0\0\0\x05" + b"b" * 10)
MEMBERSHIP = Membership(1, (Member(ReplicaId(7), NodeId("n1"), 1),))


class DictRows(dict[bytes, bytes]):
    """An engine in a dict."""

    def scan(self, start: bytes, end: bytes, *, reverse: bool = False) -> Iterator[tuple[bytes, bytes]]:
        return iter(sorted(((k, v) for k, v in self.items() if start <= k < end), reverse=reverse))

    def pin(self, start: bytes, end: bytes) -> "DictRows":
        return DictRows(self.scan(start, end))

    def apply(self, changes: WriteBatch) -> None:
        for key, value in changes.items():
            if value is None:
                self.pop(key, None)
            else:
                self[key] = value


class Shard:
    """A state machine with its engine, driven by one entry in each turn."""

    def __init__(self, partitioner: Partitioner = Partitioner.RANGE, start: bytes = b"", end: bytes = b"") -> None:
        self.rows = DictRows()
        info = ShardDescriptor(ShardId(1), TableId(1), start, end, 3, MEMBERSHIP, partitioner=partitioner)
        self.descriptor = records.ReplicaRecord(info, 5)
        self.partitioner = partitioner
        self.machine = self.restarted()

    def restarted(self) -> ShardStateMachine:
        parts = partial(partition_key, self.partitioner), partial(user_key, self.partitioner)
        stored = self.rows.get(b"d" + (7).to_bytes(8, "big"))
        descriptor = records.decode_replica_record(stored) if stored else self.descriptor
        return ShardStateMachine(ReplicaId(7), descriptor, self.rows, *parts)

    def entry(self, kind: EntryKind, payload: bytes) -> list[list[Result] | Rejected]:
        changes: WriteBatch = {}
        outcomes = self.machine.apply(Entry(1, self.machine.applied.index + 1, kind, payload), changes, None)
        self.machine.finish(changes)
        self.rows.apply(changes)
        return outcomes

    def write(
        self,
        first: int,
        *operations: Operation,
        client: ClientId = ALICE,
        lowest: int = 1,
        retry: bool = False,
        range_version: int = 3,
    ) -> list[Result] | Rejected:
        group = WriteGroup(9, ShardId(1), range_version, 1000, client, first, lowest, -1, retry, operations)
        return self.entry(EntryKind.BATCH, records.encode([group]))[0]

    def get(self, key: bytes) -> Row | None:
        found = self.machine.read((key,))
        assert found is not None
        return unpack_row(found[0]) if found[0] is not None else None
