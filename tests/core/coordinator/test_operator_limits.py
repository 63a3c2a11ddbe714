"""Selection of the plan that takes the next step for a shard."""

from tests.core.coordinator.builders import member, node, shard, snapshot, table
from tests.core.coordinator.map_rows import DictRows
from zkv.core.coordinator.operators.step_limits import runnable_plans
from zkv.core.coordinator.state.indexed_map import IndexedMap
from zkv.core.coordinator.state.replace_plan import Cause, ReplacePlan
from zkv.core.coordinator.state.split_plan import SplitPlan
from zkv.core.coordinator.state.state import CoordinatorState
from zkv.core.raft.messages import Member, Membership
from zkv.core.shard.split import Split
from zkv.ids import ShardId


def member_on(name: str, replica: int) -> Member:
    return member(replica, name, 1000)


def test_started_move_precedes_one_delayed_by_split() -> None:
    """The split waits until the membership is stable, which it is not while there is a learner."""
    voters = member_on("n1", 1), member_on("n2", 2), member_on("n3", 3)
    waiting = ReplacePlan(13, ShardId(11), (voters[0],), member_on("n4", 51), "n1 is being drained", Cause.DRAIN)
    begun = ReplacePlan(14, ShardId(11), (voters[2],), member_on("n5", 52), "n3 is being drained", Cause.DRAIN)
    split = Split(
        b"m", 1, 1, ShardId(13), Membership(1, (member_on("n1", 61), member_on("n2", 62), member_on("n3", 63)))
    )
    state = CoordinatorState.load(DictRows())
    state.map = IndexedMap(
        snapshot(
            1,
            tables=(table(1),),
            nodes=tuple(map(node, ("n1", "n2", "n3", "n4", "n5"))),
            shards=(shard(11, members=Membership(2, voters, (begun.new_replica,))),),
        )
    )
    state.operators = {plan.id: plan for plan in (waiting, begun)}
    state.splits = {12: SplitPlan(12, ShardId(11), split, "requested by an administrator")}
    assert runnable_plans(state) == [begun]
