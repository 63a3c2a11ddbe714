"""Begins a merge of two shards on three nodes."""

from tests.core.node.three_nodes import RIGHT, SHARD, Trio
from zkv.core.protocol import messages as m
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shard.merge.entries import Merge
from zkv.ids import ShardId


def info_of(trio: Trio, name: str, shard: ShardId) -> ShardDescriptor:
    machine = trio.machines[name].node.host.hosted[shard].machine
    assert machine is not None
    return machine.descriptor


def begin_merge(trio: Trio, name: str, *, bytes_max: int = 1_000_000) -> None:
    """Order the leader of both halves of a split to merge them."""
    left, right = info_of(trio, name, SHARD), info_of(trio, name, RIGHT)
    versions = (left.range_version, right.range_version, right.membership.version)
    merge = Merge(7, SHARD, RIGHT, right.start, right.end, *versions, right.membership, bytes_max, 1)
    trio.machines[name].node.from_coordinator(m.MergeShard(merge))
