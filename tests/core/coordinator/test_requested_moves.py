"""Moves of one replica, or of the leadership, to a node that an administrator names."""

from collections import Counter
from collections.abc import Callable

import pytest

from tests.core.coordinator.fake_cluster import RANGE, FakeCluster, create, serving_cluster
from zkv.core.coordinator.schedulers.replicas import PIN_MS
from zkv.core.message import Message
from zkv.core.protocol import messages as m
from zkv.core.protocol.messages import MoveLeadership, MoveReplica
from zkv.core.protocol.settings import SetSettings
from zkv.core.shard.commands import EFFECT_NONE
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.ids import NodeId, ShardId

FOUR = ("n1", "n2", "n3", "n4")


def settled_cluster(*, balance: bool = True) -> FakeCluster:
    """Return a cluster of four nodes with a range table, without operators."""
    cluster = serving_cluster(*FOUR)
    cluster.ask(create(1, "ordered", partitioner=RANGE))
    cluster.ask(SetSettings(2, {"balance": int(balance)}))
    cluster.run_until(lambda: cluster.serves("ordered") and not cluster.state.operators)
    cluster.run(12_000)
    return cluster


def nodes_of(info: ShardDescriptor) -> list[str]:
    return sorted(voter.node for voter in info.membership.voters)


def free_node(info: ShardDescriptor) -> str:
    """The only node without a replica of the shard."""
    (node,) = set(FOUR) - set(nodes_of(info))
    return node


def ordered(cluster: FakeCluster) -> ShardDescriptor:
    (info,) = cluster.shards_of("ordered")
    return info


def move(cluster: FakeCluster, info: ShardDescriptor, source: str, target: str, number: int = 70) -> Message | None:
    cluster.ask(MoveReplica(number, info.shard, NodeId(source), NodeId(target)))
    cluster.turn()
    return cluster.answer_to(number)


def lead(cluster: FakeCluster, info: ShardDescriptor, target: str, number: int = 80) -> Message | None:
    cluster.ask(MoveLeadership(number, info.shard, NodeId(target)))
    cluster.run(500)
    return cluster.answer_to(number)


def refusal(reply: Message | None) -> str:
    assert isinstance(reply, m.AdminError)
    assert (reply.error, reply.effect) == ("NotPossible", EFFECT_NONE)
    return reply.what


def test_replica_moves_to_named_node_and_stays() -> None:
    cluster = settled_cluster()
    info = ordered(cluster)
    leader, target = info.leader_member(), free_node(info)
    assert leader is not None
    assert isinstance(move(cluster, info, leader.node, target), m.AdminOk)
    wanted = sorted({*nodes_of(info), target} - {leader.node})
    cluster.run_until(lambda: nodes_of(ordered(cluster)) == wanted and not cluster.state.operators)
    commands = len(cluster.commands)
    cluster.run(60_000)
    assert len(cluster.commands) == commands, "the balancer does not answer with another move"
    assert nodes_of(ordered(cluster)) == wanted


def test_repeated_request_starts_no_second_move() -> None:
    cluster = settled_cluster()
    info = ordered(cluster)
    source, target = nodes_of(info)[0], free_node(info)
    for number in (70, 71):
        assert isinstance(move(cluster, info, source, target, number), m.AdminOk)
        assert len(cluster.state.operators) == 1
    cluster.run_until(lambda: not cluster.state.operators)
    assert isinstance(move(cluster, info, source, target, 72), m.AdminOk)
    assert not cluster.state.operators


def test_cancelled_move_is_rolled_back() -> None:
    cluster = settled_cluster()
    info = ordered(cluster)
    cluster.on_order = lambda node, order: not (isinstance(order, m.ChangeMember) and order.action == "promote")
    move(cluster, info, nodes_of(info)[0], free_node(info))
    cluster.run_until(lambda: bool(ordered(cluster).membership.learners))
    cluster.ask(m.CancelOperator(90, next(iter(cluster.state.operators))))
    cluster.run_until(lambda: not cluster.state.operators)
    assert nodes_of(ordered(cluster)) == nodes_of(info)
    assert not ordered(cluster).membership.learners


def drain(cluster: FakeCluster, node: str) -> None:
    cluster.ask(m.ChangeNode(60, NodeId(node), "drain"))


def kill(cluster: FakeCluster, node: str) -> None:
    cluster.kill(node)
    cluster.run(3_000)


def put_in_zone_of_others(cluster: FakeCluster, node: str) -> None:
    other = nodes_of(ordered(cluster))[-1]
    for number, name in enumerate((node, other), 60):
        cluster.ask(m.ChangeNode(number, NodeId(name), "set", zone="cellar"))


TARGETS: dict[str, tuple[Callable[[FakeCluster, str], None], str]] = {
    "drained": (drain, "is being drained: run `zkv nodes undrain"),
    "down": (kill, "is down: start it first"),
    "in the zone of another replica": (put_in_zone_of_others, "is in zone cellar, like the replica of shard"),
}


@pytest.mark.parametrize("case", TARGETS)
def test_move_to_unsuitable_node_is_refused(case: str) -> None:
    change, expected = TARGETS[case]
    cluster = settled_cluster(balance=False)
    info = ordered(cluster)
    change(cluster, free_node(info))
    assert expected in refusal(move(cluster, info, nodes_of(info)[0], free_node(info)))


def test_unknown_names_and_double_replicas_are_refused() -> None:
    cluster = settled_cluster()
    info = ordered(cluster)
    first, second, _ = nodes_of(info)
    free = free_node(info)
    unknown = info.__class__(ShardId(99), info.table, b"", b"", 1, info.membership)
    for number, (shard, source, target, expected) in enumerate(
        (
            (unknown, first, free, "there is no shard 99"),
            (info, "n9", free, "there is no node n9"),
            (info, first, "n9", "there is no node n9"),
            (info, free, free, f"{free} has no replica of shard {info.shard}; these nodes have one: {first}, "),
            (info, first, second, f"{second} already has a replica of shard {info.shard}"),
        ),
        70,
    ):
        assert refusal(move(cluster, shard, source, target, number)).startswith(expected)


def test_busy_shard_is_refused() -> None:
    cluster = settled_cluster()
    info = ordered(cluster)
    first, second, _ = nodes_of(info)
    cluster.on_order = lambda node, order: not isinstance(order, m.ChangeMember)
    move(cluster, info, first, free_node(info))
    expected = f"is changing shard {info.shard}: wait until it is done, or cancel it"
    assert expected in refusal(move(cluster, info, second, free_node(info), 71))
    assert expected in refusal(lead(cluster, info, second))


@pytest.mark.slow
def test_balancer_restores_fair_shares_with_other_shards() -> None:
    cluster = settled_cluster()
    info = cluster.shards_of("default")[0]  # 12 shards: each node has its fair share of 9 replicas
    source, target = nodes_of(info)[0], free_node(info)
    assert isinstance(move(cluster, info, source, target), m.AdminOk)
    wanted = sorted({*nodes_of(info), target} - {source})

    def is_balanced() -> bool:
        counts = Counter(node for one in cluster.shards_of("default") for node in nodes_of(one))
        return not cluster.state.operators and set(counts.values()) == {9}

    cluster.run_until(lambda: nodes_of(cluster.shards_of("default")[0]) == wanted)
    cluster.run_until(is_balanced)
    assert nodes_of(cluster.shards_of("default")[0]) == wanted
    commands = len(cluster.commands)
    for _ in range(PIN_MS // 400 + 10):
        cluster.turn(400)
    assert len(cluster.commands) == commands, "the replica also stays after the pause"


def test_move_without_balancing_causes_no_other() -> None:
    cluster = settled_cluster(balance=False)
    info = cluster.shards_of("default")[0]
    source, target = nodes_of(info)[0], free_node(info)
    before = {one.shard: nodes_of(one) for one in cluster.map.shards}
    move(cluster, info, source, target)
    cluster.run_until(lambda: not cluster.state.operators)
    cluster.run(30_000)
    after = {one.shard: nodes_of(one) for one in cluster.map.shards}
    assert after == before | {info.shard: sorted({*nodes_of(info), target} - {source})}


def led_by(cluster: FakeCluster, node: str) -> list[int]:
    leaders = {info.shard: info.leader_member() for info in cluster.shards_of("default")}
    return [shard for shard, leader in leaders.items() if leader is not None and leader.node == node]


@pytest.mark.slow
def test_named_voter_gets_leadership_and_keeps_it() -> None:
    cluster = settled_cluster()
    wanted = [info for info in cluster.shards_of("default") if "n1" in nodes_of(info)][:3]
    for number, info in enumerate(wanted, 80):
        assert isinstance(lead(cluster, info, "n1", number), m.AdminOk)
    cluster.run(200_000)
    assert {info.shard for info in wanted} <= set(led_by(cluster, "n1"))
    assert all(len(led_by(cluster, node)) <= 4 for node in FOUR), "the balancer transfers other shards"


def test_lagging_voter_gets_no_leadership() -> None:
    cluster = settled_cluster()
    info = ordered(cluster)
    cluster.on_order = lambda node, order: not isinstance(order, m.TransferLeader)
    leader = info.leader_member()
    assert leader is not None
    target = next(node for node in nodes_of(info) if node != leader.node)
    lead(cluster, info, target)
    cluster.run(3_000)
    reply = cluster.answer_to(80)
    assert isinstance(reply, m.AdminError)
    assert reply.error == "Timeout"
    assert reply.what.startswith(f"{target} does not lead shard {info.shard} yet")
