"""Completes splits and merges that began before the map was recovered.

Their plans were lost with the coordinators, but the shards decide (rule 24): an entry of the log may still split or
merge them. Otherwise a range changes only by a plan.
"""

from collections.abc import Iterable

from msgspec import structs

from zkv.core.coordinator.recovery.rebuilt_map import is_complete
from zkv.core.coordinator.state.changeset import Changeset
from zkv.core.coordinator.state.state import CoordinatorState
from zkv.core.shard.descriptor import ShardDescriptor, ShardState
from zkv.core.shardmap.recoveries import IDS_PER_RECOVERY, is_from_before_recovery
from zkv.core.shardmap.shard_map import ShardMap
from zkv.ids import TableId


def complete_unplanned_changes(
    changeset: Changeset,
    state: CoordinatorState,
    newer: Iterable[ShardDescriptor],
    unknown: Iterable[ShardDescriptor],
) -> None:
    """Write changed ranges without a plan, once the reported shards cover all keys of the table again.

    `newer`: reported descriptors that are newer than the map. `unknown`: reported descriptors of shards that the map
    lacks.
    """
    if state.counters.shard < IDS_PER_RECOVERY:
        return  # the map was never recovered
    planned = {plan.shard for plan in changeset.splits()} | {plan.merge.target for plan in changeset.merges()}
    changed = [info for info in newer if info.shard not in planned and _has_other_range(changeset, info)]
    changed += [info for info in unknown if is_from_before_recovery(info.shard, state.counters.shard)]
    if not changed:
        return
    completed = ShardMap(structs.replace(state.map.snapshot(), shards=tuple(changeset.shards())))
    completed.merge_reports(changed)
    for table in sorted({info.table for info in changed} & completed.tables.keys()):
        if is_complete(completed.shards_of(table)):
            _replace_shards(changeset, table, completed.shards_of(table))


def _has_other_range(changeset: Changeset, info: ShardDescriptor) -> bool:
    current = changeset.shard(info.shard)
    return current is not None and (info.start, info.end) != (current.start, current.end)


def _replace_shards(changeset: Changeset, table: TableId, shards: Iterable[ShardDescriptor]) -> None:
    before = {info.shard: info for info in changeset.shards() if info.table == table}
    is_dropping = any(info.state == ShardState.DROPPING for info in before.values())
    new_state = ShardState.DROPPING if is_dropping else ShardState.ACTIVE
    for info in shards:
        current = before.pop(info.shard, None)
        changeset.put_shard(structs.replace(info, state=current.state if current is not None else new_state))
    for merged in before:
        changeset.drop_shard(merged)
