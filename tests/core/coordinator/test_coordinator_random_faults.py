"""Random faults of nodes, messages and the coordinator: ids stay unique, and all shards recover."""

import pytest
from hypothesis import HealthCheck, example, given, settings
from hypothesis import strategies as st

from tests.core.coordinator.fake_cluster import FakeCluster
from zkv.core.message import Message
from zkv.core.protocol import messages as m
from zkv.core.raft.messages import Member
from zkv.core.shard.descriptor import ShardState
from zkv.core.shardmap.messages import NodeState, Partitioner
from zkv.ids import ReplicaId, ShardId

NAMES = ("n1", "n2", "n3", "n4")

fault_lists = st.lists(
    st.one_of(
        st.tuples(st.sampled_from(["kill", "restart", "wipe", "lose commands"]), st.sampled_from(NAMES)),
        st.tuples(st.sampled_from(["create", "drop"]), st.sampled_from(["t1", "t2"])),
        st.tuples(st.sampled_from(["coordinator restarts", "coordinator pauses", "deliver commands"]), st.just("")),
        st.tuples(st.sampled_from(["run 150 ms", "run 2500 ms"]), st.just("")),
    ),
    max_size=25,
)


class FaultInjector:
    """A cluster with injected faults."""

    def __init__(self) -> None:
        self.cluster = FakeCluster(*NAMES)
        self.cluster.run_until(lambda: self.cluster.serves("default"))
        self.asked = 100
        self.unreachable: set[str] = set()
        self.cluster.on_order = lambda node, message: not (node.name in self.unreachable and is_node_command(message))

    def inject(self, fault: str, name: str) -> None:
        cluster = self.cluster
        match fault:
            case "kill":
                cluster.kill(name)
            case "restart" if not cluster.nodes[name].alive:
                cluster.restart(name)
            case "wipe" if self.is_intact():  # a second lost disk could be a majority
                cluster.wipe(name)
            case "lose commands":
                self.unreachable.add(name)
            case "deliver commands":
                self.unreachable.clear()
            case "create":
                self.ask(m.CreateTable(self.asked, self.asked, name, Partitioner.HASH, 3, 3))
            case "drop":
                self.ask(m.DropTable(self.asked, name))
            case "coordinator restarts":
                cluster.start_coordinator()
            case "coordinator pauses":
                cluster.now_ms += 5_000
            case "run 150 ms":
                cluster.run(150)
            case "run 2500 ms":
                cluster.run(2_500)

    def ask(self, request: m.CreateTable | m.DropTable) -> None:
        self.asked += 1
        self.cluster.ask(request)

    def is_intact(self) -> bool:
        """Whether every voter is alive with its data directory, and no plan is running."""
        voters = [voter for group in self.cluster.groups.values() for voter in group.info.membership.voters]
        return not self.cluster.state.operators and all(map(self.cluster.is_alive, voters))

    def recover(self) -> None:
        self.unreachable.clear()
        for node in self.cluster.nodes.values():
            if not node.alive:
                self.cluster.restart(node.name)
        self.cluster.run_until(self.is_healthy, ms=60_000)
        self.cluster.run(2_000)  # time for the last beacon and the last orphans

    def is_healthy(self) -> bool:
        cluster = self.cluster
        in_service = all(info.state == ShardState.ACTIVE for info in cluster.map.shards)
        up = all(node.state == NodeState.UP for node in cluster.map.nodes)
        return in_service and up and not cluster.state.operators and all(map(cluster.serves, self.tables()))

    def tables(self) -> list[str]:
        return [table.name for table in self.cluster.map.tables]


def is_node_command(message: Message) -> bool:
    return isinstance(message, m.CreateReplica | m.DropShard | m.ChangeMember | m.TransferLeader)


def check_history(cluster: FakeCluster) -> None:
    """Check that versions have no gaps, replica ids are unique and epochs only rise."""
    owners: dict[ReplicaId, Member] = {}
    shards: dict[ReplicaId, ShardId] = {}
    epochs: dict[ShardId, tuple[int, int]] = {}
    ended: set[ShardId] = set()
    for version, command in enumerate(cluster.commands, 1):
        assert command.delta.version == version
        for info in command.delta.shards:
            assert info.shard not in ended
            epoch = (info.membership.version, info.term)
            assert epochs.get(info.shard, (0, 0)) <= epoch
            epochs[info.shard] = epoch
            for member in (*info.membership.voters, *info.membership.learners):
                assert owners.setdefault(member.replica, member) == member
                assert shards.setdefault(member.replica, info.shard) == info.shard
        ended |= set(command.delta.dropped_shards)


@pytest.mark.slow
@settings(max_examples=60, deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(fault_lists)
@example(  # a member is added and removed at the same time
    [
        ("create", "t1"),
        ("lose commands", "n2"),
        ("wipe", "n3"),
        ("run 2500 ms", ""),
        ("kill", "n1"),
        ("deliver commands", ""),
        ("drop", "t1"),
    ]
)
def test_random_faults_leave_full_replicas_and_unique_ids(plan: list[tuple[str, str]]) -> None:
    injector = FaultInjector()
    for fault, name in plan:
        injector.inject(fault, name)
        injector.cluster.turn()
    injector.recover()
    cluster = injector.cluster
    check_history(cluster)
    incarnations = {(node.name, node.incarnation) for node in cluster.nodes.values()}
    held = {replica for node in cluster.nodes.values() for replica in node.replicas}
    for info in cluster.map.shards:
        voters = info.membership.voters
        assert len({voter.node for voter in voters}) == 3
        assert {(voter.node, voter.incarnation) for voter in voters} <= incarnations
        assert info.membership.learners == ()
        assert info.membership == cluster.groups[info.shard].info.membership
    assert held == {voter.replica for info in cluster.map.shards for voter in info.membership.voters}
    for node in cluster.nodes.values():
        assert node.refused == ""
        assert node.follower.map is not None
        assert node.follower.map.snapshot() == cluster.map
