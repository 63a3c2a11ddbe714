"""Detects in a node's state that a transaction, merge or drop is between two steps, so that a shot can be fired."""

from collections.abc import Callable, Iterable
from typing import Final

from zkv.core.raft.replica import Role
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shardmap.shard_map import ShardMap
from zkv.ids import TableId
from zkv.lab.sim.crossed.coverage import Shard
from zkv.lab.sim.crossed.scene import Moment
from zkv.lab.sim.processes.node import SimNode

PartitionKey = tuple[TableId, bytes]


def _own(machine: ShardStateMachine) -> PartitionKey:
    return machine.descriptor.table, machine.descriptor.start


def _prepared(machine: ShardStateMachine) -> list[PartitionKey]:
    held = next(iter(machine.transactions.prepared.values()), None)
    return [] if held is None else [(held.table, held.key), _own(machine)]


def _committed(machine: ShardStateMachine) -> list[PartitionKey]:
    record = next(iter(machine.transactions.commits.values()), None)
    return [] if record is None else [_own(machine), *[(other.table, other.start) for other in record.participants]]


def _between_parts(machine: ShardStateMachine) -> list[PartitionKey]:
    table = machine.transactions
    for transaction, held in table.prepared.items():
        if table.decided.get(transaction) or len(table.parts_of(transaction)) > 1:
            return [(held.table, held.key), _own(machine)]
    return []


def _frozen(machine: ShardStateMachine) -> list[PartitionKey]:
    return [] if machine.merging.state.frozen is None else [_own(machine)]


def _dropping(machine: ShardStateMachine) -> list[PartitionKey]:
    if not machine.is_closed:
        return []
    return _committed(machine) or _prepared(machine) or [_own(machine)]


# Each function returns a partition key of each shard that takes part, with that of the commit shard first. It returns
# none if the shard is not at that step.
STEPS: Final[dict[Moment, Callable[[ShardStateMachine], list[PartitionKey]]]] = {
    Moment.PREPARED: _prepared,
    Moment.COMMITTED: _committed,
    Moment.BETWEEN_PARTS: _between_parts,
    Moment.FROZEN: _frozen,
    Moment.DROPPING: _dropping,
}


def shards_at(moment: Moment, node: SimNode, shard_map: ShardMap) -> list[Shard]:
    """Find a transaction, merge or drop at the step `moment` on a shard that the node leads, and return its shards.

    For a transaction, the commit shard is first. If there is no such operation, the list is empty.
    """
    for hosted in node.node.host.hosted.values():
        is_led = hosted.replica.role is Role.LEADER
        if is_led and hosted.machine is not None and (keys := STEPS[moment](hosted.machine)):
            return _located(keys, shard_map)
    return []


def _located(keys: Iterable[PartitionKey], shard_map: ShardMap) -> list[Shard]:
    infos = [shard_map.locate(table, key) for table, key in keys]
    return [Shard(shard_map.tables[info.table].name, info) for info in infos if info is not None]
