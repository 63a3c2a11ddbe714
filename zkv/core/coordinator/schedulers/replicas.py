"""Creates and cancels replica moves when nodes join, leave or fail.

Each decision is computed from the changeset. Only two things are kept, and a new leader can do without them: since when
the nodes have been stable, and which shards an administrator has excluded.
"""

from collections.abc import Callable
from typing import Final

from zkv import limits
from zkv.core.coordinator.nodes.liveness import Liveness
from zkv.core.coordinator.nodes.node_eligibility import NodeEligibility
from zkv.core.coordinator.operators.replace import update_replace_plans
from zkv.core.coordinator.schedulers.node_splits import NodeSplits
from zkv.core.coordinator.schedulers.range_balance import RangeBalanceScheduler
from zkv.core.coordinator.schedulers.replica_index import ReplicaIndex
from zkv.core.coordinator.schedulers.replica_targets import Move, is_not_started, is_possible, wanted_moves
from zkv.core.coordinator.state.changeset import Changeset
from zkv.core.coordinator.state.replace_plan import Cause, ReplacePlan, has_begun, roll_back
from zkv.core.coordinator.state.state import CoordinatorState
from zkv.core.placement.sliced_work import Steps
from zkv.core.raft.quorum import majority
from zkv.core.shard.descriptor import ShardState
from zkv.core.shardmap.messages import NodeAdminState, NodeInfo, NodeState, Partitioner
from zkv.ids import NodeId, ShardId

# the pause between two computations is PLAN_PAUSE_MS for each 1,000 shards
PLAN_PAUSE_SHARDS: Final = 1_000
PLAN_PAUSE_MS: Final = 100  # computing 50,000 shards over 1,000 nodes takes about 0.1 s
# time without node changes before balancing, so that several joins cause one move of each share
STABLE_MS: Final = 3_000
PIN_MS: Final = 600_000  # the balancer moves no replica of a shard for this time after an administrator moved one
EXCLUDE_MS: Final = 60_000  # a shard is excluded for this time after an administrator cancelled its plan


class ReplicaScheduler:
    """Decides which replicas move, and writes the plans for these moves into each changeset.

    Repairs and drains come first. Balancing runs only while the nodes are stable and none of those runs. `dead` has the
    nodes that were down for longer than the grace period at the last `update_nodes`.
    """

    def __init__(self, state: CoordinatorState, liveness: Liveness) -> None:
        self.dead: frozenset[NodeId] = frozenset()
        self._liveness = liveness
        self._stable_from_ms = 0
        self._is_stable = False
        self._nodes: dict[NodeId, NodeInfo] = {}
        self._silent_since_ms: dict[NodeId, int] = {}  # only nodes that are down
        self._excluded_until_ms: dict[ShardId, int] = {}  # shards with a cancelled plan
        self._pinned_until_ms: dict[ShardId, int] = {}  # shards with a replica that an administrator has moved
        self._index = ReplicaIndex()
        self._node_splits = NodeSplits(state, self._index)
        # inputs and result of the last computation
        self._planned_moves: tuple[object, list[Move] | None] = (None, None)
        self._next_ms = 0  # in a large cluster, the time of the next computation
        self._is_due = False
        self.range_balance = RangeBalanceScheduler()  # balances range tables

    def clear(self) -> None:
        """Forget dead nodes, exclusions, pins, computed moves and statistics, because leadership begins."""
        self.dead = frozenset()
        self._nodes.clear()
        self._silent_since_ms.clear()
        self._excluded_until_ms.clear()
        self._pinned_until_ms.clear()
        self._is_stable = self._is_due = False
        self._planned_moves = (None, None)
        self._node_splits.clear()
        self.range_balance.begin(self._liveness.now_ms)

    def update_nodes(self, nodes: dict[NodeId, NodeInfo], grace_ms: int) -> bool:
        """Update `dead` and whether the nodes are stable, and end the exclusions and pins that have expired.

        Return whether a new decision is needed: one of these has changed, or a delayed or periodic decision is due.
        """
        now_ms = self._liveness.now_ms
        if nodes != self._nodes:
            self._nodes = dict(nodes)
            self._stable_from_ms = now_ms + STABLE_MS
        self._silent_since_ms = {
            node: self._silent_since_ms.get(node, now_ms - self._liveness.silent_ms(node))
            for node, info in nodes.items()
            if info.state == NodeState.DOWN
        }
        silent = self._silent_since_ms.items()
        dead = frozenset(node for node, since_ms in silent if self._liveness.is_dead(nodes[node], since_ms, grace_ms))
        is_due, self._is_due = self._is_due and now_ms >= self._next_ms, self._is_due and now_ms < self._next_ms
        before = (self.dead, self._is_stable, len(self._excluded_until_ms), len(self._pinned_until_ms))
        self.dead, self._is_stable = dead, now_ms >= self._stable_from_ms
        self._excluded_until_ms = _remaining(self._excluded_until_ms, now_ms)
        self._pinned_until_ms = _remaining(self._pinned_until_ms, now_ms)
        is_due = is_due or self.range_balance.is_due(now_ms)
        return is_due or before != (
            self.dead,
            self._is_stable,
            len(self._excluded_until_ms),
            len(self._pinned_until_ms),
        )

    def schedule(self, changeset: Changeset, eligibility: NodeEligibility) -> None:
        """Update the replica plans, create and cancel moves, and drop removed nodes that hold no replicas.

        It also plans the splits of hash tables that need more shards for the nodes, and runs the range balancer.
        """
        update_replace_plans(changeset, eligibility)
        moves = self.moves(changeset, eligibility)
        if moves is not None:
            self._plan(changeset, eligibility, moves)
        self._node_splits.schedule(changeset, self.is_excluded)
        self.range_balance.schedule(
            changeset,
            eligibility,
            self.is_excluded,
            self._liveness.now_ms,
            may_plan=self._may_balance(changeset, eligibility),
        )
        for node in changeset.nodes():
            if node.admin_state == NodeAdminState.REMOVED and not _is_referenced(changeset, node.node):
                changeset.drop_node(node.node)

    def moves(self, changeset: Changeset, eligibility: NodeEligibility) -> list[Move] | None:
        """Return the wanted replica moves. None: no move is urgent and balancing must wait, or no result is ready.

        In a large cluster, computations have pauses between them, and the index takes several calls to build. The
        result is cached until one of its inputs changes. Leaders change often and are no input.
        """
        nodes = tuple(changeset.nodes())
        is_complete = self._index.update(changeset)
        lost, held_back = frozenset(eligibility.lost_replicas), (*self._pinned_until_ms, None, *self._excluded_until_ms)
        conditions = (self._is_stable, changeset.tuning.balance, self.dead, lost, held_back)
        basis = (nodes, conditions, self._index.version, changeset.tables(), changeset.operators())
        if is_complete and basis == self._planned_moves[0]:
            return self._planned_moves[1]
        now_ms = self._liveness.now_ms
        if now_ms < self._next_ms or not is_complete:
            self._is_due = True
            return None
        self._next_ms = now_ms + len(self._index.shards) // PLAN_PAUSE_SHARDS * PLAN_PAUSE_MS
        self._planned_moves = (basis, self._plan_moves(changeset, eligibility))
        return self._planned_moves[1]

    def preview(self, new_eligibility: Callable[[], NodeEligibility], *, balance: bool) -> Steps[list[Move]]:
        """Return the moves that the changeset of `new_eligibility()` would need, without planning them."""
        while not self._index.update((eligibility := new_eligibility()).changeset):
            yield limits.SHARDS_PER_TURN
        moves = wanted_moves(self._index, eligibility, balance=balance)
        yield len(self._index.shards)
        return moves

    def _plan_moves(self, changeset: Changeset, eligibility: NodeEligibility) -> list[Move] | None:
        """Compute the moves: first from leaving nodes and for shards with too few replicas, and only then for balance.

        A hash table that needs more shards for the nodes gets them first, so that no large shard moves in vain.
        """
        self._node_splits.clear()
        if any(not eligibility.keeps_replicas(node) for node in changeset.nodes()) or (
            self._is_stable and _is_short(changeset)
        ):
            moves = wanted_moves(self._index, eligibility, balance=False)
            if any(move.target is not None for move in moves):
                return moves
        if not self._may_balance(changeset, eligibility):
            return None
        waiting = self._node_splits.find(eligibility, self.is_excluded)
        return wanted_moves(self._index, eligibility, balance=True, pinned=waiting.union(self._pinned_until_ms))

    def cancel(self, changeset: Changeset, plan: ReplacePlan) -> None:
        """Cancel a plan, and keep the schedulers from changing its shard for EXCLUDE_MS.

        If the plan has begun and an old replica is still a voter, it becomes a plan that rolls back. Otherwise it ends.
        The caller checks `cancel_reject_reason` first.
        """
        info = changeset.shard(plan.shard)
        rolled_back = (
            roll_back(plan, info.membership) if info is not None and has_begun(plan, info.membership) else None
        )
        if rolled_back is not None:
            changeset.put_operator(rolled_back)
        else:
            changeset.finish(plan)
        self.exclude(plan.shard)

    def exclude(self, *shards: ShardId) -> None:
        """Keep the schedulers from planning moves, splits and merges of these shards for EXCLUDE_MS.

        An administrator has cancelled a plan. Requested changes still start, and so does the rebuild of a lost replica
        on its own node.
        """
        until_ms = self._liveness.now_ms + EXCLUDE_MS
        self._excluded_until_ms.update(dict.fromkeys(shards, until_ms))

    def pin(self, shard: ShardId) -> None:
        """Move no replica of this shard for balance for PIN_MS, because an administrator has moved one."""
        self._pinned_until_ms[shard] = self._liveness.now_ms + PIN_MS
        self.range_balance.moved(shard, self._liveness.now_ms)

    def is_excluded(self, shard: ShardId) -> bool:
        """Whether an administrator has cancelled a plan of the shard within EXCLUDE_MS."""
        return self._liveness.now_ms < self._excluded_until_ms.get(shard, 0)

    def clear_exclusions(self) -> None:
        """End all exclusions, because an administrator requested another change."""
        self._excluded_until_ms.clear()

    def _may_balance(self, changeset: Changeset, eligibility: NodeEligibility) -> bool:
        """Whether balancing may run: it is on, the nodes are stable, all that stay are up, and no repair or drain runs.

        Plans of shards without a majority are ignored. They cannot finish and would keep new nodes empty forever.
        """
        nodes = {node.node: node for node in changeset.nodes()}
        if not changeset.tuning.balance or not self._is_stable or nodes != self._nodes:
            return False
        staying = (
            node
            for node in changeset.nodes()
            if node.admin_state == NodeAdminState.SERVING and node.node not in self.dead
        )
        return all(node.state == NodeState.UP for node in staying) and not any(
            (plan.cause.is_repair or plan.cause == Cause.DRAIN) and _has_majority(changeset, plan.shard, eligibility)
            for plan in changeset.operators()
        )

    def _plan(self, changeset: Changeset, eligibility: NodeEligibility, moves: list[Move]) -> None:
        """Create plans for the moves, and cancel balancing plans that are not wanted any more."""
        wanted = {(move.source, move.target): move for move in moves}
        moving = {move.shard for move in moves}
        range_tables = {table.table for table in changeset.tables() if table.partitioner == Partitioner.RANGE}
        for plan in changeset.operators():
            info = changeset.shard(plan.shard)
            if info is None or not is_not_started(plan, info):
                continue
            is_range_balance = info.table in range_tables and plan.shard not in moving and changeset.tuning.balance
            if wanted.pop((plan.source, plan.target.node), None) is None and not is_range_balance:
                changeset.finish(plan)
        for move in wanted.values():
            info = changeset.shard(move.shard)
            node = changeset.node(move.target) if move.target is not None else None
            if info is None or info.state != ShardState.ACTIVE or node is None or self.is_excluded(move.shard):
                continue
            if is_possible(move, info, eligibility):
                number, new_replica = changeset.new_operator(), changeset.new_member(node)
                old = () if move.cause == Cause.GROW else (move.source,)
                changeset.put_operator(ReplacePlan(number, move.shard, old, new_replica, move.why, move.cause))


def _remaining(until_ms: dict[ShardId, int], now_ms: int) -> dict[ShardId, int]:
    """Return the entries whose time has not passed."""
    return {shard: end_ms for shard, end_ms in until_ms.items() if now_ms < end_ms}


def _is_short(changeset: Changeset) -> bool:
    """Whether an active shard has fewer voters than its table wants, and fewer than the nodes that accept replicas."""
    nodes = sum(node.accepts_replicas for node in changeset.nodes())
    return any(
        info.state == ShardState.ACTIVE and len(info.membership.voters) < min(changeset.replicas_of(info), nodes)
        for info in changeset.shards_among(changeset.committed.irregular)
    )


def _has_majority(changeset: Changeset, shard: ShardId, eligibility: NodeEligibility) -> bool:
    """Whether a majority of the shard's voters is up."""
    info = changeset.shard(shard)
    voters = info.membership.voters if info is not None else ()
    available = [voter for voter in voters if eligibility.is_up(voter.node) and not eligibility.is_lost(voter)]
    return len(available) >= majority(len(voters))


def _is_referenced(changeset: Changeset, node: NodeId) -> bool:
    """Whether a member of any shard or plan is on the node."""
    plans = (member for plan in changeset.operators() for member in (*plan.old_replicas, plan.new_replica))
    return bool(changeset.shards_on(node)) or any(member.node == node for member in plans)


def cancel_reject_reason(plan: ReplacePlan) -> str | None:
    """Return why the plan cannot be cancelled. None: it can."""
    if plan.cause.is_repair:
        return f"operator {plan.id} restores a missing replica ({plan.why})"
    return None
