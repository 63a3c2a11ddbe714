"""Selects the plans that may take a step now: one plan for each shard, and a limited number for each node."""

from collections import Counter

from zkv import limits
from zkv.core.coordinator.state.merge_plan import shards_in_merge
from zkv.core.coordinator.state.replace_plan import Cause, ReplacePlan, ReplaceStep, has_begun, next_step
from zkv.core.coordinator.state.state import CoordinatorState
from zkv.core.shardmap.messages import ClusterSettings
from zkv.core.shardmap.shard_map import is_live
from zkv.ids import NodeId, ShardId


def runnable_plans(state: CoordinatorState) -> list[ReplacePlan]:
    """Return the replica plans that may take a step now, at most one for each shard.

    Started plans continue. Others start within the limit of each node, repairs first and with a higher limit. A move
    that is no repair also waits for a split or merge of its shard.
    """
    steps: list[tuple[ReplacePlan, ReplaceStep]] = []
    for plan in state.operators.values():
        info = state.map.shards.get(plan.shard)
        if info is not None:
            steps.append((plan, next_step(plan, info.membership).step))
    first: dict[ShardId, ReplacePlan] = {}
    for plan, step in sorted(steps, key=_priority):
        if step != "done":
            first.setdefault(plan.shard, plan)
    settling = _shards_after_split(state)
    free = [
        plan
        for plan in first.values()
        if plan.shard not in settling or plan.cause.is_repair or plan.cause == Cause.ORPHAN
    ]
    started = [plan for plan in free if has_begun(plan, state.map.shards[plan.shard].membership)]
    loads: Counter[NodeId] = Counter()
    for plan in started:
        loads.update(_loaded_nodes(plan))
    running = {plan.id for plan in started}
    reserved = _shards_before_change(state)
    for plan in sorted(free, key=lambda plan: (plan.cause.rank, plan.id)):
        if plan.shard in reserved and not plan.cause.is_repair:
            continue
        if plan.id not in running and all(
            loads[node] < _plans_max(plan, state.map.tuning) for node in _loaded_nodes(plan)
        ):
            running.add(plan.id)
            loads.update(_loaded_nodes(plan))
    return [plan for plan in first.values() if plan.id in running]


def _shards_after_split(state: CoordinatorState) -> set[ShardId]:
    """Return both shards of each applied split until all new replicas are reported.

    Until then no healthy replica is removed: a replica removed before it applies the split would never create its half.
    """
    return {shard for plan in state.splits.values() if plan.is_applied for shard in (plan.shard, plan.split.shard)}


def _shards_before_change(state: CoordinatorState) -> set[ShardId]:
    """Return the shards with a planned split or merge and only live voters. No replica move starts there."""
    planned = {plan.shard for plan in state.splits.values() if not plan.is_applied} | shards_in_merge(
        state.merges.values()
    )
    shards = {shard: state.map.shards.get(shard) for shard in planned}
    return {
        shard
        for shard, info in shards.items()
        if info is not None and all(is_live(state.map, voter) for voter in info.membership.voters)
    }


def _priority(plan_and_step: tuple[ReplacePlan, ReplaceStep]) -> tuple[bool, bool, bool, int]:
    """Sort key for the plans of one shard: extra learners first, then repairs, then started plans.

    An extra learner may occupy the node that another plan needs. A started plan blocks splits and merges, so it must
    not wait behind one that has not started.
    """
    plan, step = plan_and_step
    return (plan.cause != Cause.ORPHAN, not plan.cause.is_repair, step == "learn", plan.id)


def _loaded_nodes(plan: ReplacePlan) -> tuple[NodeId, ...]:
    """Return the nodes whose limit of plans this plan counts against: target and, except in a repair, source."""
    return (plan.target.node,) if plan.cause.is_repair else (plan.target.node, plan.source.node)


def _plans_max(plan: ReplacePlan, tuning: ClusterSettings) -> int:
    return max(limits.REPAIRS_PER_NODE_MAX, tuning.moves_per_node) if plan.cause.is_repair else tuning.moves_per_node
