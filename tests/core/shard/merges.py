"""Two adjacent shards, and the entries that merge them."""

from itertools import count

from zkv.core.node.merge.merge_source import read_merge_chunk
from zkv.core.raft.messages import Entry, EntryKind, Member, Membership
from zkv.core.shard import records
from zkv.core.shard.commands import (
    MAJORITY,
    Operation,
    WriteGroup,
)
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shard.key_layout import WriteBatch, unpack_row
from zkv.core.shard.merge.entries import (
    NOTHING,
    BeginMerge,
    FinishMerge,
    Merge,
    MergeChunk,
    PrepareMerge,
)
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.ids import ClientId, NodeId, ReplicaId, ShardId, TableId
from zkv.storage.memory import MemoryEngine

OLD, CLIENT, YOUNG = (ClientId(bytes(5) + letter + b"client id!") for letter in (b"a", b"b", b"c"))
MEMBERS = Membership(3, tuple(Member(ReplicaId(number), NodeId(f"n{number}"), 1) for number in (1, 2, 3)))
LEFT = ShardDescriptor(ShardId(7), TableId(1), b"c", b"m", 4, MEMBERS, partitioner=1)
RIGHT = ShardDescriptor(ShardId(8), TableId(1), b"m", b"x", 6, MEMBERS, partitioner=1)
MERGE = Merge(5, LEFT.shard, RIGHT.shard, b"m", b"x", 4, 6, 3, MEMBERS, 1_000_000, 1)


class Shard:
    """A state machine on an engine, driven by entries. Its owner assigns spaces from 50 on."""

    def __init__(self, info: ShardDescriptor, space: int = 5, rows: MemoryEngine | None = None) -> None:
        self.rows = rows or MemoryEngine()
        self.info = info
        self._spaces = count(50)
        self.machine = self._machine(records.ReplicaRecord(info, space, 100 + info.shard))

    def _machine(self, descriptor: records.ReplicaRecord) -> ShardStateMachine:
        return ShardStateMachine(ReplicaId(self.info.shard), descriptor, self.rows, bytes, bytes)

    def restart(self) -> None:
        stored = self.rows.get(b"d" + self.info.shard.to_bytes(8, "big"))
        assert stored is not None
        self.machine = self._machine(records.decode_replica_record(stored))

    def apply(self, *entries: tuple[EntryKind, object]) -> list[object]:
        """Apply these entries in one turn."""
        changes: WriteBatch = {}
        outcomes: list[object] = []
        deletions: list[tuple[bytes, bytes]] = []
        for kind, payload in entries:
            entry = Entry(1, self.machine.applied.index + 1, int(kind), records.encode(payload))
            outcomes += self.machine.apply(entry, changes, None)
            deletions += self.machine.after_merge_entry(lambda: next(self._spaces))
        self.machine.finish(changes)
        self.rows.apply(changes)
        for drop in deletions:
            self.rows.delete_range(*drop)
        return outcomes

    def write(self, first: int, *operations: Operation, client: bytes = CLIENT, lowest: int = 1) -> object:
        version = self.machine.descriptor.range_version
        group = WriteGroup(9, self.info.shard, version, 100, client, first, lowest, MAJORITY, False, operations)
        return self.apply((EntryKind.BATCH, [group]))[0]

    def read(self, *keys: bytes) -> list[tuple[int, bytes] | None]:
        found = self.machine.read(keys)
        assert found is not None
        return [tuple(unpack_row(row)) if row else None for row in found]


def freeze(source: Shard) -> None:
    source.apply((EntryKind.FREEZE, PrepareMerge(MERGE)))


def chunks(source: Shard) -> list[tuple[EntryKind, object]]:
    """The entries that copy the whole source."""
    entries: list[tuple[EntryKind, object]] = []
    after, last = NOTHING, False
    counter, floor = source.machine.counters()
    while not last:
        rows, last = read_merge_chunk(source.machine, source.rows, after)
        entries.append((EntryKind.ABSORB, MergeChunk(MERGE.number, after, rows, last, counter, floor)))
        after = rows[-1][:2] if rows else after
    return entries


def finish(committed: bool) -> tuple[EntryKind, object]:
    return EntryKind.MERGE, FinishMerge(MERGE.number, MERGE.target_version, committed)


def merged(target: Shard, source: Shard) -> None:
    freeze(source)
    target.apply((EntryKind.ABSORB, BeginMerge(MERGE)), *chunks(source), finish(True))
