"""Finds the key at which a leader would split a repeated load."""

from collections.abc import Sequence

from tests.core.shard.shards import ALICE, Shard
from zkv.core.node.stats.request_sampler import RequestSampler
from zkv.core.shard.atomic_batch import AtomicBatch, AtomicGroup
from zkv.core.shard.commands import MAJORITY, Put, ReadGroup
from zkv.ids import ShardId

SHARD = ShardId(1)


def split_key(
    commits: Sequence[Sequence[bytes]],
    reads: Sequence[bytes] = (),
    table: str = "documents",
    asked: RequestSampler | None = None,
) -> bytes:
    """The split key after many rounds of commits and reads. Each names the key group of each operation."""
    machine, asked = Shard().machine, asked or RequestSampler()
    batches = [AtomicBatch(1, tuple(Put(group + b"%d" % n, b"") for n, group in enumerate(one))) for one in commits]
    group = AtomicGroup(1, SHARD, 1, 1_000, ALICE, 1, MAJORITY, False, tuple(batches))
    for _ in range(5):
        for _ in range(4_000 // group.count):
            asked.take(group, machine)
            asked.take(ReadGroup(1, SHARD, 1, 1_000, False, tuple(reads)), machine)
        asked.look({SHARD: 1})
    count, key = asked.split_key(SHARD, table, b"/", ())
    assert count
    return key
