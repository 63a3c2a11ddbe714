"""The work for one message or change must not grow with the number of shards.

It is measured in executed lines of Python, which does not depend on the load of the machine. With a turn of more than
half a second a coordinator loses its leadership, and the next leader has the same load.
"""

import random
import sys
from collections.abc import Callable
from types import FrameType
from typing import TYPE_CHECKING

import pytest
from msgspec import structs

from zkv import limits
from zkv.core.coordinator.nodes.liveness import REGISTRATION_MS
from zkv.core.coordinator.operators.drop import DELETIONS_MAX
from zkv.core.coordinator.placement_driver import PlacementDriver
from zkv.core.coordinator.state.state import CoordinatorState, Counters, MapCommand, decode_command
from zkv.core.message import Message
from zkv.core.protocol import messages as m
from zkv.core.protocol import versions
from zkv.core.protocol.drops import ClosedShard, ClosedShards
from zkv.core.raft.messages import Member, Membership
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shardmap.messages import MapDelta, NodeInfo, Partitioner, TableInfo
from zkv.ids import NodeId, ReplicaId, ShardId, TableId

pytestmark = pytest.mark.rule(57)

if TYPE_CHECKING:
    from _typeshed import TraceFunction

SHARDS = 1_000
NAMES = tuple(NodeId(f"n{number}") for number in range(5))


def executed_lines(action: Callable[[], object]) -> int:
    """Return the number of executed lines, including each iteration of a loop."""
    count = 0

    def trace(frame: FrameType, event: str, arg: object) -> "TraceFunction":
        nonlocal count
        count += event == "line"
        return trace

    before = sys.gettrace()
    sys.settrace(trace)
    try:
        action()
    finally:
        sys.settrace(before)
    return count


class LargeCluster:
    """A leading coordinator, and five nodes with a range table of many shards."""

    def __init__(self) -> None:
        self.shards = [self._shard(number) for number in range(SHARDS)]
        nodes = tuple(NodeInfo(name, f"{name}:1", 1) for name in NAMES)
        table = TableInfo(TableId(1), "t", Partitioner.RANGE, 3, 1)
        delta = MapDelta(7, 1, (table,), nodes, tuple(self.shards))
        self.state = CoordinatorState()
        self.state.apply(MapCommand(delta, Counters(2, SHARDS + 1, 3 * SHARDS + 1, 1), cluster=5))
        self.coordinator = PlacementDriver(
            self.state, rng=random.Random(1), now_ms=0, coordinators=("c:1",), publishers=("c:2",)
        )
        self.now_ms = 0
        self.coordinator.start_leading()
        for name in NAMES:
            self.register(name)
        self.turn()

    def _shard(self, number: int) -> ShardDescriptor:
        homes = [NAMES[(number + place) % len(NAMES)] for place in range(3)]
        voters = tuple(Member(ReplicaId(3 * number + place), home, 1) for place, home in enumerate(homes, 1))
        start, end = (b"%06d" % number if number else b""), (b"%06d" % (number + 1) if number + 1 < SHARDS else b"")
        membership = Membership(1, voters)
        return ShardDescriptor(
            ShardId(number + 1), TableId(1), start, end, 1, membership, voters[0].replica, 1, partitioner=1
        )

    def register(self, name: NodeId) -> None:
        own = [(info, voter) for info in self.shards for voter in info.membership.voters if voter.node == name]
        reports = tuple(m.ShardReport(voter.replica, info, False, 1, -1, -1) for info, voter in own)
        self.coordinator.receive(
            name.encode(), m.Register(name, 1, 5, f"{name}:1", "", 1.0, versions.PROTOCOL_VERSION - 1, reports)
        )

    def turn(self) -> list[tuple[bytes, Message]]:
        self.now_ms += 50
        self.coordinator.tick(self.now_ms)
        for payload in self.coordinator.propose():
            command = decode_command(payload)
            self.coordinator.applied(command, self.state.apply(command))
        return self.coordinator.outbox()

    def change_leader(self, place: int) -> None:
        """Let another voter lead the shard, and send the report of its node."""
        info = self.shards[place]
        voter = info.membership.voters[1]
        report = m.ShardReport(voter.replica, structs.replace(info, leader=voter.replica, term=2), True, 1, -1, -1)
        self.coordinator.receive(voter.node.encode(), m.NodeHeartbeat(voter.node, 1, 1, (report,)))


def test_stats_report_cost_is_independent_of_shard_count() -> None:
    crowd = LargeCluster()
    sizes = tuple(m.ShardStats(info.shard, 1, info.start + b"x", 1_000, 5) for info in crowd.shards)
    crowd.coordinator.receive(b"n0", m.ShardStatsReport(NAMES[0], sizes))
    again = m.ShardStatsReport(NAMES[0], sizes[:1])
    assert executed_lines(lambda: crowd.coordinator.receive(b"n0", again)) < SHARDS // 5


def test_leader_change_cost_is_independent_of_shard_count() -> None:
    crowd = LargeCluster()
    crowd.change_leader(0)
    crowd.turn()
    assert crowd.state.map.shards[ShardId(1)].term == 2
    crowd.change_leader(1)
    spent = executed_lines(crowd.turn)
    assert crowd.state.map.shards[ShardId(2)].term == 2
    assert spent < 2 * SHARDS, spent


def test_deletions_of_a_large_table_are_ordered_in_portions() -> None:
    crowd = LargeCluster()
    crowd.coordinator.receive(b"client", m.DropTable(1, "t"))
    crowd.turn()
    crowd.turn()
    closed = tuple(ClosedShard(info.shard, info.table, info.start, info.end, 1, 0) for info in crowd.shards)
    crowd.coordinator.receive(b"n0", ClosedShards(closed))
    portions: list[int] = []
    for _ in range(10):
        orders = [(source, one) for source, one in crowd.turn() if isinstance(one, m.DropShard)]
        portions += [len(orders)] if orders else []
        for source, order in orders:
            crowd.coordinator.receive(source, m.ReplicaDeleted(NodeId(source.decode()), order.shard, order.replica))
    assert portions == [DELETIONS_MAX] * (3 * SHARDS // DELETIONS_MAX)
    assert not crowd.state.map.tables


def test_new_leader_of_many_shards_waits_longer_for_the_nodes() -> None:
    crowd = LargeCluster()
    crowd.coordinator.stop_leading()
    crowd.coordinator.start_leading()
    began_ms = crowd.now_ms
    while crowd.state.map.accepting_nodes:
        crowd.turn()
    assert crowd.now_ms - began_ms == limits.NODE_DOWN_MS + REGISTRATION_MS + 50
