"""Streams a snapshot over a channel with faults."""

import random
from collections.abc import Iterator

from zkv.core.raft.messages import Member, Membership
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shard.key_layout import WriteBatch
from zkv.core.snapshot.messages import SnapshotChunk, SnapshotCredit, SnapshotInstalled, SnapshotOffer
from zkv.core.snapshot.receiver import SnapshotReceiver
from zkv.core.snapshot.row_stream import SnapshotRow
from zkv.core.snapshot.sender import SenderState, SnapshotSender
from zkv.ids import NodeId, ReplicaId, ShardId, TableId
from zkv.storage.memory import MemoryEngine

SPACE = 77
EMPTY = MemoryEngine()  # the space that the member fills is empty
INFO = ShardDescriptor(
    ShardId(5), TableId(1), b"", b"", 1, Membership(1, (Member(ReplicaId(10), NodeId("a"), 1),)), ReplicaId(10), 3
)


def offer(*, stream: int = 1, term: int = 3, index: int = 100) -> SnapshotOffer:
    return SnapshotOffer(ShardId(5), ReplicaId(10), ReplicaId(11), term, stream, index, 3, INFO, 9, b"\0" * 6, 0)


class Source:
    """A row stream that counts the rows taken and records whether it was closed."""

    def __init__(self, rows: list[SnapshotRow]) -> None:
        self.taken = 0
        self.closed = False
        self._rows = iter(rows)

    def __iter__(self) -> Iterator[SnapshotRow]:
        return self

    def __next__(self) -> SnapshotRow:
        row = next(self._rows)
        self.taken += 1
        return row

    def close(self) -> None:
        self.closed = True


def credit(next_chunk: int, limit: int, stream: int = 1) -> SnapshotCredit:
    return SnapshotCredit(ReplicaId(11), ReplicaId(10), stream, next_chunk, limit)


def transfer(
    rows: list[SnapshotRow], seed: int, *, loss: float
) -> tuple[SnapshotSender, SnapshotReceiver, WriteBatch, int]:
    """Run a stream over a faulty channel to its end. Return both ends, the written rows, and the time."""
    rng = random.Random(seed)
    written: WriteBatch = {}
    now_ms = 0
    source = SnapshotSender(offer=offer(), rows=Source(rows), now_ms=0)
    target = SnapshotReceiver(offer=source.start(), space=SPACE, now_ms=0)
    to_source: list[SnapshotCredit | SnapshotInstalled] = [target.credit()]
    to_target: list[SnapshotOffer | SnapshotChunk] = []
    while source.state is SenderState.STREAMING:
        now_ms += 50
        to_target += source.tick(now_ms)
        repeated = target.tick(now_ms)
        to_source += [repeated] if repeated else []
        for message in with_faults(to_target, rng, loss):
            if target.complete:
                to_source.append(target.installed())
            elif isinstance(message, SnapshotChunk):
                changes = target.receive(message, EMPTY)
                if changes is not None:
                    written.update(changes)
                    to_source.append(target.credit())
        to_target = []
        for reply in with_faults(to_source, rng, loss):
            to_target += source.receive(reply)
        to_source = []
    return source, target, written, now_ms


def with_faults(messages: list, rng: random.Random, loss: float) -> list:
    delivered = [message for message in messages for _ in range(rng.choice([1, 1, 2])) if rng.random() >= loss]
    if loss:
        rng.shuffle(delivered)
    return delivered
