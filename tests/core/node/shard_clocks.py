"""Atomic batches and transfers of leadership, for tests of the clock of a shard."""

from tests.core.node.requests import ME
from tests.core.node.three_nodes import SHARD, Trio
from tests.core.shard.atomic_groups import atomic_group
from zkv.core.protocol.messages import TransferLeader
from zkv.core.shard.atomic_batch import AtomicGroup, AtomicOperation
from zkv.core.shard.commands import MAJORITY


def batch(first: int, *operations: AtomicOperation) -> AtomicGroup:
    return atomic_group(first, SHARD, 1, 5_000, ME, first, 1, MAJORITY, False, operations)


def transfer_to(trio: Trio, name: str) -> None:
    replica = trio.machines[name].node.host.hosted[SHARD].replica.id
    trio.machines[trio.leader()].node.from_coordinator(TransferLeader(SHARD, replica))
    trio.run(lambda: trio.leads(name))
