"""Commands to nodes that follow from the committed state, with retries."""

from collections.abc import Callable, Collection, Iterable, Iterator
from itertools import chain, islice
from typing import Final

from zkv.core.coordinator.nodes.liveness import Liveness
from zkv.core.coordinator.nodes.replica_reports import ReplicaReports
from zkv.core.coordinator.operators.closing import TableClosings
from zkv.core.coordinator.operators.drop import DELETIONS_MAX, TableDrops
from zkv.core.coordinator.operators.role_spread import RoleSpread
from zkv.core.coordinator.operators.step_limits import runnable_plans
from zkv.core.coordinator.state.merge_plan import order_for_merge
from zkv.core.coordinator.state.replace_plan import order_for
from zkv.core.coordinator.state.split_plan import order_for_split, shards_being_created
from zkv.core.coordinator.state.state import CoordinatorState
from zkv.core.protocol.messages import (
    ChangeMember,
    CloseShard,
    CreateReplica,
    DropShard,
    MergeShard,
    NotifyRemovedReplica,
    SplitShard,
    TransferLeader,
)
from zkv.core.protocol.roles import ApplyRole
from zkv.core.raft.messages import Member
from zkv.core.shard.descriptor import ShardDescriptor, ShardState, members_of
from zkv.ids import NodeId, ReplicaId, ShardId

RETRY_MS: Final = 500  # a command is sent again until its effect is reported

_LeaderCommand = ChangeMember | TransferLeader | NotifyRemovedReplica | SplitShard | MergeShard | CloseShard
NodeCommand = CreateReplica | DropShard | ApplyRole | _LeaderCommand
_Key = tuple[NodeId, type[NodeCommand], ShardId, ReplicaId, int]


class OrderDispatcher:
    """Derives the commands to nodes from the committed state, and repeats each until its effect is reported.

    It keeps no queue, only the time of each last attempt, so a new leader sends the same commands.

    Each command names the data directory or the membership version that it was made for. A late or repeated one has no
    effect.
    """

    def __init__(
        self, state: CoordinatorState, reports: ReplicaReports, liveness: Liveness, lost_replicas: Collection[ReplicaId]
    ) -> None:
        self.closings = TableClosings(state, liveness)
        self.drops = TableDrops(state, liveness)
        self.roles = RoleSpread(state)
        self._state = state
        self.reports = reports
        self._liveness = liveness
        self._lost_replicas = lost_replicas  # replicas that their nodes have lost; never created a second time (rule 1)
        self._sent_ms: dict[_Key, int] = {}
        # leadership transfers that administrators have requested, with the nodes of the leaders
        self.requested_transfers: Callable[[], Iterable[tuple[NodeId, TransferLeader]]] = tuple

    def clear(self) -> None:
        """Forget all attempts and the reports of drops."""
        self.closings.clear()
        self.drops.clear()
        self.roles.clear()
        self._sent_ms.clear()

    def due(self) -> Iterator[tuple[bytes, NodeCommand]]:
        """Yield each needed command that was not sent within RETRY_MS, with its node's routing id; note it as sent."""
        now_ms = self._liveness.now_ms
        before, self._sent_ms = self._sent_ms, {}
        for node, order in self._commands():
            key = _key(node, order)
            sent_ms = before.get(key)
            if sent_ms is not None and now_ms - sent_ms < RETRY_MS:
                self._sent_ms[key] = sent_ms
                continue
            self._sent_ms[key] = now_ms
            yield self._liveness.connections[node].source, order

    def is_live(self, member: Member) -> bool:
        """Whether the member's node is up with the data directory that the member belongs to."""
        session = self._liveness.connections.get(member.node)
        return session is not None and session.incarnation == member.incarnation and self._is_up(member.node)

    def _is_up(self, node: NodeId) -> bool:
        return self._liveness.is_up(node)

    def _commands(self) -> Iterator[tuple[NodeId, NodeCommand]]:
        for info in self._state.map.in_state(ShardState.CREATING):
            yield from self._creations(info)
        yield from islice(self._closings(), DELETIONS_MAX)
        yield from islice(chain.from_iterable(map(self._deletions, self.drops.unfinished().values())), DELETIONS_MAX)
        roles = ((member.node, order) for member, order in self.roles.orders() if self.is_live(member))
        yield from islice(roles, DELETIONS_MAX)
        yield from self._replica_changes()
        yield from self._splits()
        yield from self._merges()
        yield from ((node, order) for node, order in self.requested_transfers() if self._is_up(node))
        awaited = shards_being_created(self._state.splits.values())
        for node, report in self.reports.orphans(
            self._state.map, ShardId(self._state.counters.shard), awaited, self._state.dropped_tables()
        ):
            if self._is_up(node):
                incarnation = self._liveness.connections[node].incarnation
                yield node, DropShard(incarnation, report.info.shard, report.replica)
        yield from self._removal_notices()

    def _creations(self, info: ShardDescriptor) -> Iterator[tuple[NodeId, NodeCommand]]:
        for member in info.membership.voters:
            is_lost = member.replica in self._lost_replicas
            if not self.is_live(member) or is_lost or self.reports.has(member):
                continue
            yield member.node, CreateReplica(member.incarnation, member.replica, info)

    def _closings(self) -> Iterator[tuple[NodeId, NodeCommand]]:
        return ((member.node, order) for member, order in self.closings.orders() if self.is_live(member))

    def _deletions(self, info: ShardDescriptor) -> Iterator[tuple[NodeId, NodeCommand]]:
        for member in members_of(info):
            if self.is_live(member) and member.replica not in self.drops.deleted:
                yield member.node, DropShard(member.incarnation, info.shard, member.replica)

    def _replica_changes(self) -> Iterator[tuple[NodeId, NodeCommand]]:
        """Yield the next step of each runnable plan: one membership change of a shard at a time."""
        for plan in runnable_plans(self._state):
            info = self._state.map.shards[plan.shard]
            wanted = self._state.map.tables[info.table].replicas
            order, leader = order_for(plan, info, wanted), info.leader_member()
            if order is not None and leader is not None and self.is_live(leader):
                yield leader.node, order

    def _splits(self) -> Iterator[tuple[NodeId, NodeCommand]]:
        """Yield split commands for the leaders of the shards."""
        for plan in self._state.splits.values():
            info = self._state.map.shards.get(plan.shard)
            leader = info.leader_member() if info is not None else None
            if info is None or leader is None or not self.is_live(leader):
                continue
            order = order_for_split(plan, info, leader)
            if order is not None:
                yield leader.node, order

    def _merges(self) -> Iterator[tuple[NodeId, NodeCommand]]:
        """Yield merge commands for the leaders of the target shards."""
        for plan in self._state.merges.values():
            target = self._state.map.shards.get(plan.merge.target)
            order = order_for_merge(plan, target) if target is not None else None
            leader = target.leader_member() if target is not None else None
            if order is not None and leader is not None and self.is_live(leader):
                yield leader.node, order

    def _removal_notices(self) -> Iterator[tuple[NodeId, NodeCommand]]:
        """Yield notices about removed replicas for the leaders of their shards.

        The leader passes the notice on, because a replica accepts its removal only from its own Raft group.
        """
        for member, info in self.reports.removed_members(self._state.map):
            leader = info.leader_member()
            if leader is not None and self.is_live(leader) and self.is_live(member):
                yield leader.node, NotifyRemovedReplica(info.shard, member)


def _key(node: NodeId, order: NodeCommand) -> _Key:
    match order:
        case CreateReplica():
            return node, CreateReplica, order.info.shard, order.replica, order.incarnation
        case DropShard():
            return node, DropShard, order.shard, order.replica, order.incarnation
        case CloseShard():
            return node, CloseShard, order.shard, ReplicaId(0), 0
        case ApplyRole():
            return node, ApplyRole, order.shard, ReplicaId(0), order.role.epoch
        case ChangeMember():
            return node, ChangeMember, order.shard, order.member.replica, order.expected
        case TransferLeader():
            return node, TransferLeader, order.shard, order.target, 0
        case NotifyRemovedReplica():
            return node, NotifyRemovedReplica, order.shard, order.member.replica, 0
        case SplitShard():
            return node, SplitShard, order.shard, ReplicaId(0), order.split.shard
        case MergeShard():
            return node, MergeShard, order.merge.target, ReplicaId(0), 2 * order.merge.number + order.abort
